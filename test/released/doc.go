// Package released holds data that the releases 0.1.0 (commit 9caa48d), 0.2.0 (80cac161) and 0.3.0
// (b817fa5b) wrote. Tests of several packages open this data, because every later release must be
// able to open what users have stored.
//
// The data comes from clusters of one manager and three nodes. These clusters no longer exist, so
// their keys and certificates protect nothing. Most certificates expire 30 days after the data was
// written. So tests that verify them must use Release.Time as the current time. The folder data has a
// folder for each release, which contains:
//
//   - m1-var-lib-warren.tar.gz: /var/lib/warren of the machine m1, which ran a manager and an agent
//   - backup.warren: a backup of the cluster
//   - *.json: the output of warrenctl at that time, with which the tests compare their results
//
// Never replace or edit these files. Data of a later release gets its own folder.
package released
