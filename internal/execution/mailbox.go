package execution

// QueuedKey is the context key of a call's Queued.
type QueuedKey struct{}

// Queued is how a handler with mailboxes (rpc.Handler.Mailbox) reports a call's progress to the
// node. The context has one only if the node needs the reports. Only the handler's goroutine may
// use it.
type Queued interface {
	// Waiting reports that the call is in a mailbox, behind other calls. The sender's next call may
	// proceed, and this one does not count for adaptive admission.
	Waiting()
	// Running reports that it is the call's turn. The sender's next call may proceed.
	Running()
	// Executing reports that the app's handler starts. A one-way call that fails before that
	// counts as dropped.
	Executing()
}

// ChainMetadata names the metadata that list the entity turns that wait for a call, oldest first.
// Each element ends with a zero byte. Package entity defines the elements, except ChainDetached.
const ChainMetadata = "mesh-entities"

// ChainDetached is the element that follows turns that probably do not wait for the call, because
// its context has a later deadline than theirs, or none.
const ChainDetached = "-"

// ChainKey is the context key for the ChainMetadata of the calls that an entity's turn makes. The
// value is a string.
type ChainKey struct{}
