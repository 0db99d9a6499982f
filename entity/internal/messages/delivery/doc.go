// Package delivery delivers stored messages and timers, and serves the methods by which operators manage them. Any node
// claims due messages from the store, and calls their targets. Their stored form is in the kernel's package message.
//
// # The path of a message
//
//  1. dispatcher.go claims due messages. throttle.go gives it a limit for each kind, from the room in the kind's lanes and
//     in the node's memory.
//  2. A message passes the gate of its key, and then that of its lane: its kind at its owner. flow.go is that pure state
//     machine. A message that would wait for more than a second is postponed in the store.
//  3. If the message was in flight at a crash, it waits until its group of suspects has the turn (suspect.go, turn.go). An
//     ordered message may take its successors along (batch.go).
//  4. attempt.go makes the call. If the owner has no slot, the message returns to its lane, whose window shrinks.
//     Otherwise a durable entity consumes it in its own commit, or record.go stores the outcome that retry.go decides.
package delivery
