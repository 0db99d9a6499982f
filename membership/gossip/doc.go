// Package gossip implements package membership, for a caller that owns the port. It adds what only a node needs: metadata,
// early suspicions, damping and checks of reachability. This package is unstable: any minor version may change it.
//
// # Where things are
//
// memberlist probes the members and suspects those that do not answer; internal/swim adapts memberlist, and
// internal/timing defines the intervals. suspect.go starts a suspicion early, when a call has failed.
// internal/discovery joins and heals the cluster, internal/roster lists the members, and internal/damping holds
// down flapping members. Package member defines the types that these packages share.
package gossip
