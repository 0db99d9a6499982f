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
// You need only [Join], [Config], and these methods of [Cluster]: Snapshot, Addr, Endpoint, Failed, Leave
// and Stop. Of a [Member], read Name, Addr, Zone and Boot. Names whose comment says "Unstable" serve
// package node, and any minor version may change them.
//
// # Where things are
//
// memberlist probes the members and suspects those that do not answer; internal/swim is its
// adapter, and internal/timing has its intervals. suspect.go starts a suspicion early, when a call
// has failed. internal/discovery joins and heals the cluster, internal/roster lists its members,
// and internal/damping holds down those that flap. Package member has the types that they share.
package membership
