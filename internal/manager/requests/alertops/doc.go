// Package alertops contains the rules for receivers of alerts, and answers the calls about them.
//
// Receivers are stored in the cluster's settings, so UpdateCluster can change them too: Admit in
// rules.go applies the same rules there. Package clusterspec has the rules that need no state.
package alertops
