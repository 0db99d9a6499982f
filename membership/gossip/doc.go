// Package gossip implements package membership, for a caller that owns the port. It adds what only a node needs: metadata,
// early suspicions, damping and checks of reachability. This package is unstable: any minor version may change it.
//
// # Where things are
//
// memberlist probes the members and suspects those that do not answer; internal/swim is its
// adapter, and internal/timing has its intervals. suspect.go starts a suspicion early, when a call
// has failed. internal/discovery joins and heals the cluster, internal/roster lists its members,
// and internal/damping holds down those that flap. Package member has the types that they share.
package gossip
