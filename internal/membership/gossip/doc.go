// Package gossip runs the membership protocol for one node: SWIM (hashicorp/memberlist) on the port
// that the node shares with its other traffic. Package node uses it; apps normally need only the
// types in package membership.
//
// A Cluster finds the other members, tracks joins, leaves and failures, and publishes the result as
// immutable snapshots:
//
//	c, err := gossip.New(gossip.Config{
//		Name: "a", Cluster: "prod", Meta: member.Meta{Boot: boot, Zone: "eu-1"},
//		Network: transport.System(), Packets: udp, Advertise: addr,
//		Join:     member.JoinConfig{Seeds: []string{"mesh.internal:7101"}},
//		Identify: whoIs, // asks the process at an address for its name
//		Events:   gossip.Events{OnChange: func(s *member.Snapshot) { rebuild(s) }},
//	})
//	err = c.Start()    // starts gossip as a single node
//	err = c.Join(ctx)  // waits until this node has joined or bootstrapped a cluster
//	err = c.Leave(ctx) // notifies the other members
//	c.Stop()
//
// All methods are safe for concurrent use. Errors that this package does not declare, such as
// ErrNameTaken, are those of package membership.
//
// Profile.DetectionTime estimates the longest time to detect a crash; a third of it is usual. In a
// partition each side removes the other's members, and the sides merge again automatically. Two
// live processes cannot share a name: one, usually the younger, gets ErrNameTaken. See Cluster for
// details.
package gossip
