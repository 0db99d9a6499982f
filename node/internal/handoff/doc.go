// Package handoff moves the in-memory state of a service's partitions to their owners. State is
// discarded only if the node exits before it is handed off. The rules are:
//
//  1. A node that holds a copy of a partition that it does not own closes the partition's gate,
//     waits for the in-flight calls, and pushes the copy to the owner by its current table.
//  2. It deletes the copy only after an ack. While the outcome of a transfer is unknown, it resends
//     that transfer to the same receiver and does nothing else with the copy, until the receiver
//     answers or is declared dead.
//  3. A receiver accepts a transfer only as the owner, acknowledges it after the import, and gives
//     every resend the same answer.
//  4. An owner opens a partition when a copy has arrived, or when all members that are not declared
//     dead have confirmed in two consecutive rounds that they hold none.
//  5. A receiver that already holds a copy merges the new copy into it.
//
// A process whose exit this node has proved counts as declared dead; see package exit.
//
// The type machine implements these rules without locks, clocks or I/O. Driver connects the machine to the mesh, to
// the application's state, and to the Gate that admits calls.
package handoff
