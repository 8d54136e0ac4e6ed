package machines

import "io/fs"

// access returns nothing on Windows, where the mode of a file does not show who can write to it.
func access(fs.FileInfo) (owner uint32, public bool) { return 0, false }
