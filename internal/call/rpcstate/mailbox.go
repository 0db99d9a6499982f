package rpcstate

import "time"

// HandlerState says what a handler does beyond answering calls.
type HandlerState struct {
	// Mailbox means that it queues calls by key, and reports to InfoState.Queued. The node then delivers
	// each sender's one-way calls to a key in order.
	Mailbox bool
	// TakesSlots means that it waits for the slots of its method by itself.
	TakesSlots bool
	// ChecksKey means that it decides by itself whether a call needs a key, even if its service hands off state.
	ChecksKey bool
	// StoreClock is set if it deduplicates calls by their id. It returns the time on which ids expire.
	StoreClock func() time.Time
}

// Queued lets a handler with mailboxes report a call's progress. Only its goroutine may use it.
type Queued interface {
	// Ordered reports that the call has its place among those of its key. The sender's next call may proceed.
	Ordered()
	// Executed reports that the call has an outcome. A one-way call that fails without one counts as dropped.
	Executed()
}
