// Package archive writes the files of a folder as a tar archive, and creates files from such an
// archive.
//
// Start with Packer, which writes archives, and Extract, which reads them. Archives follow the
// conventions of GNU tar and Docker: owners are numbers, extended attributes are PAX records
// (SCHILY.xattr), and sparse files have GNU's format 1.0.
//
// A Packer can also send a folder to another node in several passes while tasks change the files.
// Each pass contains only what has changed since the previous one, and only the changed blocks of
// large files. These archives contain entries that only Extract understands; see changes.go.
//
// The package trusts neither the archive nor the folder: tasks can replace a folder by a symbolic
// link at any time. So it opens files only below the folder, with os.Root, and never follows a
// symbolic link at the end of a path. filecopy.Extractor checks the paths in an archive.
package archive
