package rpcstate

// QueuedKey is the context key of a call's Queued.
type QueuedKey struct{}

// Queued lets a handler with mailboxes (rpc.Handler.Mailbox) report a call's progress to the node.
// The context has one only if the call holds an admission slot or a place in its sender's order.
// Only the handler's goroutine may use it.
type Queued interface {
	// Waiting reports that the call is in a mailbox, behind other calls. The sender's next call may
	// proceed, and this one does not count for adaptive admission.
	Waiting()
	// Running reports that the call has acquired its key, with or without waiting. The sender's
	// next call may proceed.
	Running()
	// Executing reports that the app's handler starts. A one-way call that fails before that
	// counts as dropped.
	Executing()
}

// ChainMetadata is the metadata key of the call chain: the entity calls that are blocked on this
// call, oldest first. Each element is terminated by a zero byte. Package entity defines the
// elements, except ChainDetached.
const ChainMetadata = "mesh-entities"

// ChainDetached is a chain element which means that the preceding calls are probably not blocked on
// this one, because its context has a later deadline than theirs, or none.
const ChainDetached = "-"

// ChainKey is the context key of the ChainMetadata string to send with an entity handler's calls.
type ChainKey struct{}
