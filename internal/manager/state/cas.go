package state

// TrustedCAs returns the cluster's current private CAs for connections to other servers.
func (s *Store) TrustedCAs() []string { return s.Snapshot().Cluster().GetSpec().GetTrustedCas() }
