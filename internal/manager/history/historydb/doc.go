// Package historydb stores the history in one bbolt file: entries, and series of figures. The file is
// outside raft. Managers copy records from each other, and the order in which records arrive does not matter.
//
// Start with DB. tables.go has the layout and the retention. No error of this package stops a manager.
package historydb
