// Package overview sends dashboards a summary of the whole cluster, and then what changes.
//
// A change of one object can change the conditions of many others, and so can the time. So the
// package summarizes the whole state again after each change, once for all open pages, and at a
// limited rate (view.go). Each page receives only the summaries that differ from those it has
// (overview.go). The page of a stack's operator receives only the summaries of this stack.
package overview
