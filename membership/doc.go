// Package membership lets processes find each other and notice failures, without a coordinator. It
// runs SWIM (hashicorp/memberlist), and adds seeds that are retried, healing after a network
// partition, and unique names. Package node builds on it, and it is usable alone:
//
//	c, err := membership.Join(ctx, membership.Config{
//		Name:     "a",
//		Bind:     "10.0.0.1:7946",
//		Seeds:    []string{"10.0.0.1:7946", "10.0.0.2:7946"},
//		OnChange: func(s *membership.Snapshot) { fmt.Println(s.Names()) },
//	})
//	...
//	defer c.Stop()
//	defer c.Leave(context.WithoutCancel(ctx))
//
// A process is one run of a member: a restart keeps the name but gets a new boot id. A member that
// fails a probe is suspect, and is declared dead unless it refutes that in time. It is live, and in
// each [Snapshot], while it is alive or suspect. [Profile.DetectionTime] says how long that takes.
//
// Package gossip has the implementation.
package membership
