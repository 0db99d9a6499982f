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
