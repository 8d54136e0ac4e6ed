// Package targets contains the places where backups are stored: a folder, or a bucket on an S3
// server. A file has its final name only if it is complete. The package does not know what the files
// contain.
//
// Start with target.go. A Target stores backups that consist of one file. A Tree stores the many
// files of a stack's backups, and can also read them from the disk of another manager.
package targets
