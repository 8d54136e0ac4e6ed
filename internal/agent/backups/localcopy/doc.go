// Package localcopy does the work of a backup that grows with the number of files. Above all, it
// keeps a copy of a folder equal to the original.
//
// The work runs in a helper process (helper.go), because it needs memory for each file, and because
// a mirrored volume can freeze. pass.go updates the copy, index.go knows what is unchanged, and
// live.go serves backups without a copy.
//
// Tasks can replace any file at any time. So files are opened relative to their open folder, and no
// symbolic link is followed.
package localcopy
