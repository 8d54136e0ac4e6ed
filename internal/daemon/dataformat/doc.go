// Package dataformat prevents a program from using data that a newer version has written and that
// the program would misinterpret. The data folder of each daemon has a format, which is a number in
// a file (Check, Record). A program can read all formats up to its own format.
//
// Managers and agents write data in a new format only when all machines of the cluster have been
// upgraded and work. Package internal/manager/loops/format decides this, and agents receive the decision
// in their sessions. Until then, they write data that the older version can read. Therefore
// machines can be upgraded and downgraded one after the other.
//
// The format gets a new number when a release writes data that the previous release cannot read or
// would apply differently, such as a new table, a new operation or a new validation rule. A new
// field needs a new format only if it does harm when an older manager ignores it. The .proto files say
// since which format each field exists, and Newer finds the fields that a cluster cannot have yet.
package dataformat
