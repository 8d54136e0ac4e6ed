// Package registryhosts finds out how this machine reaches image registries: their addresses, mirrors,
// certificates and logins. It reads the files that containerd and Docker use for the same purpose:
// hosts.toml, certs.d and config.json.
//
// Start with Access.Hosts, then read Login. The package reads the files at each call, so that
// changes need no restart. It sends no requests itself.
package registryhosts
