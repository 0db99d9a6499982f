// Package sim runs a whole mesh in one process, on a simulated network and in virtual time. The
// nodes are the real ones of package node, and a simulated minute takes milliseconds. Tests use it
// through [Test]:
//
//	func TestTakeover(t *testing.T) {
//		sim.Test(t, sim.Config{Nodes: 5, Setup: serve}, func(t *testing.T, c *sim.Cluster) {
//			c.Partition([]int{0, 1, 2}, []int{3, 4})
//			time.Sleep(30 * time.Second) // of virtual time
//			c.Heal()
//			c.MustConverge(t, time.Minute)
//		})
//	}
//
// [Cluster.Chaos] injects random faults instead. The command "meshnode sim test" runs either kind of test with many
// seeds, shrinks a failure, and replays it exactly.
//
// Package entity/entitytest does the same for entities, with the built-in store.
//
// # Model
//
// The simulator replaces the network: it provides the transport.Network of each node. Packets and
// streams have latency, loss and limited bandwidth. Hosts can crash, lose power, pause, slow down,
// and restart at the same or another address. Package sim/simnet describes the
// limits of the model.
//
// Each host also has a disk in memory, which only the built-in store and node.Config.RolloutFile use. The
// disk survives restarts, except for the writes that were not synced when the power failed.
//
// The nodes also share their ownership tables. In clusters of 25 nodes or more, the nodes keep no history of earlier tables.
//
// The subpackages are unstable. simnet and simtime are the network and the clock. The command meshnode sim uses
// package scenario to read a file, package runner to inject faults and check invariants, and package report to
// print the result.
//
// # Reproducibility
//
// Every decision of the network is a hash of the seed, the link and a packet's number. Every node's random source
// is seeded from the seed, too. In a native run, the seed does not determine the order of goroutines that become
// runnable at the same instant. So two runs with the same seed differ in details. An exact run (meshnode sim test
// --replay, or meshnode sim --exact) fixes that order too.
//
// # Concurrency
//
// The methods of Cluster may be called from any goroutine inside the simulation. None holds a lock
// while it waits.
//
// # Failures
//
// Virtual time stops advancing if a goroutine blocks on real I/O. A watchdog then aborts the
// simulation and prints all stacks.
package sim
