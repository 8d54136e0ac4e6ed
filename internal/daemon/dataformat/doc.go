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
// would apply differently, such as a new table, a new operation or a new validation rule. New
// fields in existing messages need no new format, because older versions keep them.
package dataformat
