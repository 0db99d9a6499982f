// Package admission limits how much work runs at the same time, and adapts that limit to the observed latency.
//
// A Queue lets excess work wait for as long as its deadline allows. Entities, apps, messages and steps always have
// one. A Limiter rejects excess calls at once, which keeps the latency low but refuses bursts. Plain services can opt
// in to it.
//
// # Where work waits
//
// Work waits where it can be dropped or postponed. Slots and windows are a Queue.
//
//  1. In the store, a message waits until package delivery expects its kind's owners to have room.
//  2. For a slot on the executing node (server/slots.go). The calls of each method have a queue, and so have the
//     deliveries of each service, and the steps of each name (engine/slots.go). A call that a slot's holder waits for is
//     marked as nested (wire.Origin), and needs none.
//  3. In its entity's mailbox, with its slot. That time does not count as latency.
//  4. For the window of its app's process (appconn/call.go), which holds only the calls that are sent and not started. The
//     SDK's scheduler reads and writes between handlers that block.
//
// # Queue
//
// The queue predicts each wait by Little's law, and rejects work that would miss its deadline. While rejections go
// on, it allows only half of that wait. Waiters are served by lane, and the flows of a lane take turns.
//
// A controller sets the number of slots. It has a target, which is twice the latency without queueing, plus 50 ms for
// calls or 20 ms for background work. After each round of 8 to 32 completions, the limit becomes the round's concurrency times target/latency, but at most twice
// and at least half of it. While the latency stays flat, the throughput grows with the concurrency, and the limit
// doubles. Once the throughput has peaked, the latency follows the concurrency, and the limit settles at about twice
// what that peak needs. Nodes that share a bottleneck see the same latency, and so settle together. This is the window
// of FAST TCP (Wei, Jin, Low and Hegde, 2006), without its additive term. queue_load_test.go has the workloads that
// asked for these additions:
//
//   - Before any work completes, slow handlers and a saturated resource look the same. So the limit also ramps up on
//     a timer, while the process has CPU to spare. For background work that ends at 40. For calls it ends only when
//     the latency shows queueing and their deadlines are in danger, so a method without that trouble is never limited.
//   - If the latency is high but does not follow the concurrency, the work has become slower, and the target rises.
//   - Calls that have only become slower also show more concurrency and more latency. So their first limit only keeps
//     them within their deadlines, and the target applies once calls have to wait even for that.
//   - Quick background work mostly waits for the store. It gets up to 256 slots, whatever its target.
//   - Background work starts with a burst, which may already queue. So it tries a quarter of its limit once.
//   - Background work that computes in the node's process must leave a processor for the calls: see cpuCap.
//   - Work that has waited for its entity, or has returned early, hides a queue: see evidence.
//   - A round whose work has mostly timed out halves the limit. The next work that finishes in time restores it.
//
// The window of an app's process is a Queue too, with a simpler rule: see startWindow.
//
// # Limiter
//
// Each class of calls has a baseline, which is its latency without load. Every 20 ms the latencies
// of completed calls are compared with the baselines of their classes. The new limit is the old one
// times tolerance/ratio, but at most the old one, plus its square root for growth. This is the
// gradient of Netflix's concurrency-limits (Gradient2). It was changed in these ways, each because
// the simulation in sim_test.go showed the need:
//
//   - The baseline is not a long-term average, which would follow the queue under lasting overload.
//     It comes from windows with light load, and from probes. Every 10 s, a limiter that rejects
//     calls admits only a quarter of its limit until 32 calls have completed. A probe lasts at most
//     four times the typical latency, clamped to between 100 ms and 2 s. Critical calls are exempt.
//   - Ratios and baselines are kept per class, and means are geometric. So a changing mix of calls,
//     or a few slow calls, are not mistaken for load.
//   - If many callers had already timed out, the limit is cut by a tenth, as with AIMD. This helps
//     callers whose timeouts are shorter than the tolerance assumes.
//   - After a cut, only calls that began later are considered.
//
// The table compares algorithms at three times the load that the service can handle. It shows the
// goodput in percent of the capacity, and the p99 of critical calls. Callers time out after 100 ms,
// in the last column after 18 ms:
//
//	             8 slots of 10 ms   2 processors, 1 ms   8 slots, 18 ms
//	no limit          0    21 s          0    29 s          0
//	AIMD             99    99 ms       100    98 ms        93
//	Gradient2        80   123 ms        50   119 ms         0
//	this one        100    41 ms       100    15 ms        97
//
// AIMD keeps every call waiting for nearly its caller's whole timeout. The price of this
// package's limiter shows at exactly full load, where it rejects calls in the short queues that
// random arrivals cause. Its goodput there is 97, 93 and 86 percent. That of AIMD is 98, 99 and 84
// percent.
//
// In the simulation 10 % of the calls are critical, 70 % default and 20 % sheddable. At most 0.7 %
// of the critical calls are rejected at three times the load, and 1.6 % at four times. AIMD and
// Gradient2 are short versions with their usual parameters. They have no priorities, and no
// sampling windows, which Gradient2 may have around it.
//
// Use one limiter for everything that shares a resource. Services with their own resources need
// their own limiters, because otherwise a full service makes the others reject calls. Calls that
// only wait, such as long polls, need no limiter. They would keep probes from completing.
//
// Some methods are either very fast or very slow. If the share of slow calls grows, such a method
// looks loaded until the next light windows or probes adjust its baseline. The limit never falls
// below four concurrent calls (Config.Min).
//
// A Limiter is safe for concurrent use. It has no clock and no randomness, and it
// starts no goroutines. When a window is over, the next caller of Release updates the limit, and no
// other caller waits for it. An unknown priority counts as Default. A call that is never released
// occupies its slot forever.
package admission
