// Package exit proves that a member's process has exited, long before gossip declares it dead. A node then omits that process
// from the tables of its own services with a handoff or a shard group. All other tables, and the list of members, wait for gossip.
//
// The proof has three parts:
//
//  1. Less than a second ago, some member saw the process close a direct connection in order (FIN), without a goaway. A firewall
//     resets or drops, but does not close, and a node that closes a connection on purpose sends a goaway or a reset.
//  2. This node's own dial is refused, and its own gossip pings stay unanswered; see routing.Links.CheckLiveness.
//  3. Another member has just found the same.
//
// # The path of a proof
//
// The two members before a process, in the order of names, are its watchers. Suppose that the kernel kills c:
//
//  1. Its watchers a and b keep an idle connection to it, which the kernel closes in order (watch.go). It would reset one with unread data.
//  2. Once its dial is refused, each watcher calls mesh.CheckExit on the other one, and on all members with state (prover.go). The call's deadline is
//     the end of that second, so a late or repeated call starts nothing.
//  3. Each of those members dials and pings c, and calls mesh.CheckExit on the two watchers meanwhile. A reply is the result of the
//     callee's own dial and pings.
//  4. After 50 ms, each member has all three parts (proof.go). It omits c, and reports it to gossip as suspect.
//  5. The handoffs and shard groups see a view without c, and confirm it as after a timeout.
//
// If c answers again, or gossip still lists it after the detection time, each member restores it.
// If a member lacks a part, the others wait for its confirmation until gossip has
// removed c, as they would without any proof. No key of another member moves before that.
package exit
