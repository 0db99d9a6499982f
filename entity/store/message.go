package store

import "time"

// Message is a stored call: one that was sent, or a timer of an entity.
//
// Invariant: among the pending Ordered messages of one target, all but the one with the lowest Seq
// are Blocked. No other message is.
type Message struct {
	// The sender sets these fields. Only Due can change later; see Update.

	// ID and Target address the message. Use an id for only one target: a store may skip a message whose id
	// another target has, but need not.
	ID      string
	Target  EntityID
	Method  string
	Body    []byte // the encoded request
	Header  []byte // opaque to the store
	Timer   string // the name of the target's timer; empty unless it is one
	Ordered bool   // it is delivered only after the earlier Ordered messages of its target
	// Due is the earliest time of delivery. If it is zero, Commit sets it to Delay from now.
	Due   time.Time
	Delay time.Duration // zero in a stored message

	// The store sets these fields, and ignores them in Txn.Send.

	// Seq is greater than that of all messages to its target that were stored before this one's Commit began,
	// and of those that precede it in its transaction. It distinguishes a timer from its replacement.
	Seq         uint64
	Created     time.Time
	Status      Status
	Blocked     bool
	NextAttempt time.Time // initially Due; meaningful only while the message is pending
	Attempts    int
	Progress
}

// MessageID addresses a message.
type MessageID struct {
	Target EntityID
	ID     string
}

// Status is the state of a message.
type Status uint8

// The statuses. The values are stored.
const (
	Pending Status = iota + 1 // not yet delivered
	Done                      // delivered, and retained for its reply
	Dead                      // a dead letter: failed or canceled, and retained until it is updated
)

// Progress is the part of a message that an Update replaces.
type Progress struct {
	Claimed bool   // an attempt has started, and its outcome is not recorded
	Crashes int    // grows with the processes that have exited while they executed the message
	Code    uint64 // the rpc.Code of the latest failure, or 0
	Error   string // describes that failure; any bytes
	Reply   []byte // the encoded reply, or the detail of the error; while pending, the history of its failures
}

// Update changes the message with the given Target, ID and Seq, which must have the status From. It
// replaces the message's Progress, and does the following, depending on To:
//
//   - Pending: sets NextAttempt to Delay from now. A dead letter also gets a new Seq, its Due
//     becomes that NextAttempt, and its Attempts become 0.
//   - Done: retains the message for Delay. If Delay is 0, it deletes the message. One that was Done
//     already also loses its Body. If that one has expired, the update may conflict.
//   - Dead: retains the message indefinitely.
type Update struct {
	Target   EntityID
	ID       string
	Seq      uint64
	From, To Status // if From is Done, so is To
	Delay    time.Duration
	// Unattempted takes back the increment of Attempts by the latest claim, but never makes it negative. From and
	// To must be Pending.
	Unattempted bool
	Progress
}

// MessageQuery selects a page of messages. Its zero fields match all messages.
type MessageQuery struct {
	Status Status
	Target *EntityID
	Timers bool   // only timers
	After  uint64 // only messages with a greater Seq
	Limit  int    // must be positive
}

// MaxBacklog is the number at which the counts of a Backlog saturate, to bound their cost.
const MaxBacklog = 10_000

// MaxScheduled replaces MaxBacklog for Backlog.Scheduled, because a healthy store has any number of timers.
const MaxScheduled = 1000

// Backlog counts the pending messages and the dead letters, each up to MaxBacklog.
type Backlog struct {
	Due       int       // deliverable messages; see Store.Claim
	Oldest    time.Time // their earliest NextAttempt; zero if there are none
	Blocked   int       // messages that are Blocked
	Scheduled int       // all other pending messages, up to MaxScheduled
	Dead      int       // dead letters
	// Kinds has the kinds with deliverable messages, ordered by name. If more than MaxKinds kinds have pending
	// messages, some may be missing, also from Due, Oldest and Scheduled.
	Kinds []KindBacklog
	Now   time.Time
}

// KindBacklog describes the deliverable messages of one kind.
type KindBacklog struct {
	Kind   string
	Due    int       // up to MaxDuePerKind
	Oldest time.Time // their earliest NextAttempt
}

// MaxDuePerKind returns the number at which KindBacklog.Due saturates if Backlog.Kinds has the given length. It is
// MaxBacklog for up to ten kinds. More kinds share the cost of ten.
func MaxDuePerKind(kinds int) int {
	const fullCounts = 10
	return fullCounts * MaxBacklog / max(kinds, fullCounts)
}

// CountDue helps to implement Store.Backlog. Given the Kind and Oldest of each of b.Kinds, it sets their Due, and
// b.Due and b.Oldest. count returns the number of a kind's deliverable messages, up to limit.
func (b *Backlog) CountDue(count func(k KindBacklog, limit int) int) {
	limit := MaxDuePerKind(len(b.Kinds))
	for i, k := range b.Kinds {
		b.Kinds[i].Due = count(k, limit)
		b.Due = min(b.Due+b.Kinds[i].Due, MaxBacklog)
		if i == 0 || k.Oldest.Before(b.Oldest) {
			b.Oldest = k.Oldest
		}
	}
}
