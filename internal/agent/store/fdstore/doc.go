// Package fdstore keeps open files in systemd's file descriptor store (sd_notify(3)), so that they
// stay open while this process restarts.
//
// Inherit returns a Store with the files that an earlier process has kept. Store.Take returns one
// of these files. Store.Keep and Store.Drop change which files systemd holds. Without systemd, or
// if the unit does not set FileDescriptorStoreMax=, all methods work but nothing is kept.
package fdstore
