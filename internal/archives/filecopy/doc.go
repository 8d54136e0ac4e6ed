// Package filecopy copies files and folders as tar archives, between a user's machine and the
// containers of tasks. Both ends use it: warrenctl for the user's files, and the agent for those of
// the containers.
//
// FindSource and FindDestination find out what a path means, with the rules of `docker cp`. Send
// writes an archive of the source, and Receive creates the files of an archive at the destination.
// Writer and Extractor are the parts of Send and Receive that the backups of volumes use too.
//
// Neither end trusts the other, and programs can change the files in the meantime. So the package
// resolves the path that the user has named once, with an Opener that never leaves the container.
// Below this path it opens files only with os.Root, and it never follows a symbolic link in the
// folders of an archive.
package filecopy
