// Package membership defines the types that describe the members of a cluster, and the settings
// with which a node finds and joins one. Package internal/membership/gossip runs the protocol.
//
// Apps that use package node need Snapshot, Member, Profile and the gossip key functions:
//
//	key, err := membership.ParseKey(os.Getenv("GOSSIP_KEY")) // for node.Config
//	...
//	for _, m := range n.Members().Members {
//		fmt.Println(m.Name, m.Addr, m.State)
//	}
//
// A process is one run of a node: a restart keeps the name but gets a new boot id. A member is live
// while it is alive or suspect.
//
// The package has no state and does no network I/O. Its functions are safe for concurrent use, and
// its errors, except those of ParseProfile, wrap the Err variables.
package membership
