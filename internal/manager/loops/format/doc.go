// Package format is the control loop that raises the data formats of managers and agents when the
// whole cluster has been upgraded. Until then, each machine can go back to its former version. The
// package also records the format of the cluster's state in the data folder.
//
// Start with decide. Package internal/daemon/dataformat documents what a format is and when it gets
// a new number. A format is never lowered. A manager that does not know the format cannot join the
// cluster, and does not start with a folder that contains such data.
package format
