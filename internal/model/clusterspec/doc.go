// Package clusterspec contains the defaults and the rules of a cluster's settings. Managers enforce
// them. `warrenctl cluster create` checks them too, because it must refuse wrong values before it
// installs the first manager.
package clusterspec
