// Package backupfile defines the file format of cluster backups, and how backups are encrypted. The
// manager creates them, warrenctl stores and checks them, and a manager can be restored from them.
//
//	"WRNBKUP\n"    8 bytes
//	format         4 bytes, big-endian: 1
//	BackupHeader   after its length, a varint
//	state          as in a raft snapshot: a SnapshotHeader, then objects, each after its length
//	"WRNBKEND"     8 bytes; if they are missing, the file was cut short
//	checksum       32 bytes: SHA-256 of everything before it
//
// Start with Write and Check. Use no part of a backup before Check has read all of it. This package
// counts the objects in the state but does not interpret them.
//
// If a backup has a passphrase, the whole file is encrypted in the format of age
// (https://age-encryption.org/v1), so that the program age can also decrypt it: see Encrypt and
// Decrypt. Backups of volumes, which are tar archives, are encrypted in the same way.
package backupfile
