// Package released holds data that the releases wrote. Tests of several packages open this data,
// because every later release must be able to open what users have stored. The file commits.txt lists
// the number and the commit of each release, the newest last.
//
// The data comes from clusters of one manager and three nodes. These clusters no longer exist, so
// their keys and certificates protect nothing. Most certificates expire 30 days after the data was
// written. So tests that verify them must use Release.Time as the current time. The folder data has a
// folder for each release, which contains:
//
//   - m1-var-lib-warren.tar.gz: /var/lib/warren of the machine m1, which ran a manager and an agent
//   - backup.warren: a backup of the cluster
//   - *.json: the output of warrenctl at that time, with which the tests compare their results
//   - notes.tar.zst.age and passphrase, since 0.4.0: a backup of a volume, and what opens it
//
// Never replace or edit these files. Data of a later release gets its own folder.
package released
