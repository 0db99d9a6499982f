// Package membership defines the types that describe the members of a cluster, and the settings
// with which a node finds and joins one:
//
//	key, err := membership.ParseKey(os.Getenv("GOSSIP_KEY")) // for node.Config
//	...
//	for _, m := range n.Members().Members {
//		fmt.Println(m.Name, m.Addr, m.State)
//	}
//
// A process is one run of a node: a restart keeps the name but gets a new boot id. A member is live
// while it is alive or suspect.
package membership
