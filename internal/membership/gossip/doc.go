// Package gossip runs the membership protocol for one node: SWIM (hashicorp/memberlist) on the port
// that the node shares with its other traffic.
// All methods are safe for concurrent use. Errors that this package does not declare, such as
// ErrNameTaken, are those of package membership.
//
// Profile.DetectionTime estimates the longest time to detect a crash; a third of it is usual. In a
// partition each side removes the other's members, and the sides merge again automatically. Two
// live processes cannot share a name: one, usually the younger, gets ErrNameTaken. See Cluster for
// details.
package gossip
