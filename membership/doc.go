// Package membership lets processes find each other and notice failures, without a coordinator. It
// runs SWIM (hashicorp/memberlist), and adds retries of seeds, healing after a network
// partition, and unique names. Package node builds on this package, but you can also use it alone:
//
//	c, err := membership.Join(ctx, membership.Config{
//		Name:     "a",
//		Bind:     "10.0.0.1:7946",
//		Seeds:    []string{"10.0.0.1:7946", "10.0.0.2:7946"},
//		Secret:   os.Getenv("MESHNODE_SECRET"), // from "meshnode keygen"
//		OnChange: func(s *membership.Snapshot) { fmt.Println(s.Names()) },
//	})
//	...
//	defer c.Stop()
//	defer c.Leave(context.WithoutCancel(ctx))
//
// A process is one run of a member: a restart keeps the name but gets a new boot id. A member that fails a probe
// is suspect, and is declared dead unless it refutes the suspicion in time. A suspect member still counts as live,
// and stays in each [Snapshot]. [Profile.DetectionTime] says how long it takes to declare a failed member dead.
package membership
