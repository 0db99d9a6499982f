package rpcstate

import "time"

// HandlerState says what a handler does beyond answering calls.
type HandlerState struct {
	// Mailbox means that it queues calls by key, and reports to InfoState.Queued. The node then delivers
	// each sender's one-way calls to a key in order.
	Mailbox bool
	// StoreClock is set if it deduplicates calls by their id. It returns the time on which ids expire.
	StoreClock func() time.Time
}

// Queued lets a handler with mailboxes report a call's progress. Only its goroutine may use it.
type Queued interface {
	// Waiting reports that the call is in a mailbox, behind other calls. The sender's next call may
	// proceed, and this one does not count for adaptive admission.
	Waiting()
	// Running reports that the call has acquired its key, with or without waiting. The sender's
	// next call may proceed.
	Running()
	// Executed reports that the call has an outcome. A one-way call that fails without one counts as dropped.
	Executed()
}

// FromHandlerKey is the metadata key that marks a call for which CallState.FromHandler is true. A handler with
// mailboxes refuses such a call.
const FromHandlerKey = "mesh-from-handler"

// OnlyQueries is the format of that refusal, for the method's name.
const OnlyQueries = "%s is a method, and a handler may only query other entities: declare the entity as a participant, " +
	"send it a message (with replyTo if you need the reply), or call a query; " +
	"to make a call that is not rolled back, pass the option independent (in Go, rpc.Independent)"
