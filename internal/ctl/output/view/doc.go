// Package view turns Warren's objects into tables and pages for people. It defines the columns, the
// words for states, and the format of ages and amounts.
//
// It has no side effects: its input is objects and the current time, its output is tables and text.
// Package output is responsible for widths, colours and machine-readable formats. The fields of a
// service come from package specflags.
//
// Start reading at Services, Tasks and Nodes, which return the three main tables.
package view
