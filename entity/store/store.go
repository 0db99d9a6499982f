// Package store defines the storage contract of durable entities and messages, and implements
// it in memory. Packages entity/store/postgres and entity/store/mongodb implement it on databases, and entity/store/storetest is the
// conformance suite for any implementation.
//
// A store holds these records:
//
//   - the state of each entity, with a version for optimistic concurrency control;
//   - its rows and its index entries, which that version guards too;
//   - the results of calls, by call id, so that a retry returns the first result;
//   - messages, including timers, each with a target and a due time.
//
// Each record belongs to one entity, so a store can be sharded by entity. Nothing here needs a counter
// for the whole store, or a record that every commit writes.
//
// Apps only open a store and pass it to entity.WithStore. The names Store and NewMemory stay, and the rest is meant for those
// who implement one. This package is unstable: any minor version may add methods to Store or change its types.
package store

import (
	"context"
	"errors"
	"strings"
	"time"
)

// Store is the storage that all nodes of a cluster share. Its methods are safe for concurrent use
// and linearizable, and return soon after ctx is done. They neither modify nor retain their
// arguments, and the caller owns their results.
//
// All times are on the store's clock, with a precision of a microsecond. It starts near the wall clock,
// and advances at the rate of real time: it follows no jump of any wall clock, and so may differ from
// all of them. Keys, ids and all other strings may contain any bytes, and compare bytewise.
//
// A store deletes expired results and completed messages on its own, and never returns them. It reclaims
// the space of deleted entities and discarded rows in small steps, also after a crash.
type Store interface {
	// Load returns one Value for each Read, in order. A record that does not exist is no error. Each
	// Value describes one instant. See Value.SameInstant.
	Load(ctx context.Context, reads []Read) ([]Value, error)
	// Commit applies the transactions as if one at a time, and returns one Outcome for each, in
	// order. Each succeeds or fails on its own, and is durable if it succeeds. If Commit returns an
	// error, any of them may have been applied, or may still be.
	Commit(ctx context.Context, txns []Txn) ([]Outcome, error)
	// Claim returns the deliverable messages that r selects. A message is deliverable if it is pending,
	// its NextAttempt has come, and it is not Blocked. Claim increments the Attempts of each, sets
	// Claimed, and moves NextAttempt to r.Lease from now, so that other nodes skip it. The returned
	// messages show the new Attempts, but the earlier Claimed and NextAttempt.
	//
	// The cost of Claim grows with r.Limit, and with the number of kinds up to MaxKinds. It does not grow
	// with the number of messages of any kind, whether they are deliverable or not.
	Claim(ctx context.Context, r ClaimRequest) (Claims, error)
	// Scan returns the entities that match q, ordered by key, with only Entity, Version and Schema.
	Scan(ctx context.Context, q ScanQuery) ([]Record, error)
	// Find returns a page of an index. Its cost does not grow with the number of other entities.
	Find(ctx context.Context, q FindQuery) (Matches, error)
	// Messages returns the messages that match q, ordered by Seq, without their Body and Reply. Messages
	// to different targets may have the same Seq; a page exceeds q.Limit rather than separate them.
	Messages(ctx context.Context, q MessageQuery) ([]Message, error)
	// Backlog counts the pending messages and the dead letters, and the deliverable messages of each kind.
	Backlog(ctx context.Context) (Backlog, error)
	// Export calls yield with the records of q as of one instant: first the entities, then their rows, grouped
	// by entity and without the discarded ones, then the results, then the messages, ordered by Status and
	// then by Seq unless q has a Kind. It stops at the first error of yield,
	// and returns it. A slow yield neither delays other methods nor makes Export buffer records.
	Export(ctx context.Context, q ExportQuery, yield func(Item) error) error
	// EraseResults durably empties the Value of at most MaxErased results.
	// The results keep their expiry, and so still reject duplicates. It skips those that do not exist.
	EraseResults(ctx context.Context, results []ResultID) error
	// Info identifies the store and reads its clock. It may return the ID even with an error.
	Info(ctx context.Context) (Info, error)
	// Advance durably moves the store's clock forward to t, unless it has passed t. In either case, it
	// clears Info.Resumed.
	Advance(ctx context.Context, t time.Time) error
	// Finalize durably raises Info.ClusterVersion, unless it has reached version. Before Info reports that, the store
	// refuses the commits and claims of all releases that do not support it, with ErrIncompatible. It can be repeated.
	Finalize(ctx context.Context, version int) error
}

// MaxErased limits the results of Store.EraseResults.
const MaxErased = 100

// ResultID addresses a Result.
type ResultID struct {
	Entity EntityID
	Call   string
}

// Sharded is an optional interface of a Store whose parts fail separately. A node keeps the entities that are
// unavailable out of its batches, so that they do not fail the others. Claim omits their messages, and Info.Degraded
// describes the outage.
type Sharded interface {
	// CheckShard fails with ErrUnavailable if the records of e are known to be unavailable. The zero EntityID stands
	// for all entities. It does no I/O.
	CheckShard(e EntityID) error
}

// Info describes a store.
type Info struct {
	ID  uint64 // random, and not 0
	Now time.Time
	// ClusterVersion says which formats the nodes may use. It is at least 1, and never falls.
	ClusterVersion int
	// Resumed means that no process has kept the store's time for a while, and that the clock has resumed
	// where it had stopped. The nodes find out how long that was, and call Advance.
	Resumed bool
	Wall    time.Time // on the wall clock of the database server; zero if there is none
	// Degraded says why other nodes should serve the entities if they can, although this one can read.
	Degraded string
	// Lost, if not empty, is evidence that the store has lost commits that it had acknowledged to this process.
	Lost string
}

// Forked is implemented by a store whose history can fork, so that commits may be lost.
type Forked interface {
	// Timeline identifies the history. It changes before the first result from another one, and does not block.
	Timeline() uint64
}

// Errors in Outcome.Err. A transaction that fails with one of them has changed nothing.
var (
	// ErrConflict means that a precondition of the transaction does not hold.
	ErrConflict = errors.New("store: transaction conflict")
	// ErrBusy means that a transaction with NoWait needs a record that is locked. Commit it again later.
	ErrBusy = errors.New("store: a record is locked")
	// ErrInvalid is wrapped by the errors of Txn.Validate, except for ErrTooLarge.
	ErrInvalid = errors.New("store: invalid transaction")
	// ErrTooLarge means that the transaction exceeds MaxTxnSize.
	ErrTooLarge = errors.New("store: transaction too large")
)

// Errors that a method of Store wraps if it knows the cause of its failure.
var (
	// ErrUnavailable means that the store cannot be reached, or has not answered in time.
	ErrUnavailable = errors.New("store unavailable")
	// ErrNoQuorum accompanies ErrUnavailable or ErrFull if a replicated store has lacked a majority
	// for longer than a failover takes. Calls to durable entities then fail at once, instead of retrying until
	// their deadline.
	ErrNoQuorum = errors.New("store has no quorum")
	// ErrNotInitialized accompanies ErrUnavailable if the database answers, but holds no store.
	ErrNotInitialized = errors.New("the store does not exist")
	// ErrUnauthenticated accompanies ErrUnavailable if the database answers, but rejects the password or the certificate.
	ErrUnauthenticated = errors.New("the database rejects the credentials")
	// ErrIncompatible means that this process cannot use the store until an operator acts, for example because a later
	// release has upgraded it. A node is then not ready.
	ErrIncompatible = errors.New("store is incompatible")
	// ErrReadOnly means that the store rejects writes, as a standby does.
	ErrReadOnly = errors.New("store is read-only")
	// ErrFull means that the store is out of space.
	// It may also be the error of one transaction that would add data.
	ErrFull = errors.New("store is full")
	// ErrDamaged means that the store cannot read one of the records. Other records are not affected, so repeat a failed
	// Load in parts. It may also be the error of one transaction.
	ErrDamaged = errors.New("a record is damaged in the store")
)

// EntityID identifies an entity. For a message to a plain method, Kind is the method's service.
type EntityID struct{ Kind, Key string }

// Version identifies a state of one entity. 0 means that the entity does not exist. Each write
// gets a version that is greater than all earlier ones of the entity, even across a deletion. It is
// also at least the time of the write in Unix microseconds, so that a store that is restored from a
// backup does not repeat the versions that it lost.
type Version uint64

// Record is the stored state of an entity.
type Record struct {
	Entity  EntityID
	Version Version
	Schema  uint32 // the version of the state's shape, chosen by the app
	State   []byte
	Meta    []byte       // what the runtime keeps beside the state; opaque to the store
	Indexes []IndexEntry // sorted by Index
}

// Result is the recorded outcome of a call to an entity. It outlives the entity.
type Result struct {
	Call  string // the call's id, unique per entity
	Value []byte // opaque to the store
	// Expires is when the store forgets the result. From then on a transaction that records it
	// conflicts, so a delayed duplicate cannot be applied.
	Expires time.Time
}

// ReadType says what a Read selects.
type ReadType uint8

// The types of reads.
const (
	// ReadEntity selects the Record. If its version is Read.Known, only Entity and Version are set.
	ReadEntity ReadType = iota
	// ReadRows selects the page Read.Rows, and the Entity and Version of the Record.
	ReadRows
	// ReadResult selects the result of the call Read.ID.
	ReadResult
	// ReadMessage selects the message Read.ID to the entity. With a zero Entity it finds the message whatever
	// its target, for which a sharded store may ask every shard.
	ReadMessage
)

// Read selects records of one entity. Type says which other fields count.
type Read struct {
	Type   ReadType
	Entity EntityID
	Known  Version
	Rows   RowQuery
	ID     string
}

// Value answers a Read. Only the selected fields, Now and SameInstant are set.
type Value struct {
	Record  Record   // Version is 0 if the entity does not exist
	Rows    []Row    // in the order of the query; see RowQuery.Full
	Result  *Result  // nil if there is none
	Message *Message // nil if there is none
	Now     time.Time
	// SameInstant means that the previous Value of the Load describes the same instant. A store should set it where it
	// can. Without it, a reader of several entities must commit a Check of each, which fails beside a busy writer.
	SameInstant bool
}

// ScanQuery selects a page of the entities of one kind.
type ScanQuery struct {
	Kind   string
	Prefix string // of the keys
	From   string // the lowest key to return; to continue a scan, append "\x00" to its last key
	Limit  int    // must be positive
	// Without, if set, selects only the entities that have no IndexEntry for this index. The cost does not grow
	// with the number of those that have one.
	Without string
}

// ExportQuery selects records by their entity. The zero value selects all.
//
// The cost does not grow with the records of other entities, except that a store may scan all results. An index of those
// would slow down every call.
type ExportQuery struct {
	Kind       string
	Prefix     string // of the keys; only with a Kind
	NoStates   bool   // omits the entities and their rows
	NoResults  bool
	NoMessages bool
}

// Has reports whether q selects an item.
func (q ExportQuery) Has(it *Item) bool {
	switch {
	case q.Kind != "" && (it.Entity.Kind != q.Kind || !strings.HasPrefix(it.Entity.Key, q.Prefix)):
		return false
	case it.Result != nil:
		return !q.NoResults
	case it.Message != nil:
		return !q.NoMessages
	}
	return !q.NoStates
}

// Item is one record of an export. Exactly one of Record, Row, Result and Message is set.
type Item struct {
	Entity  EntityID // of the record, the row or the result, or the target of the message
	Record  *Record
	Row     *Row
	Result  *Result
	Message *Message
	Expires time.Time // of a message that is Done; otherwise zero
}
