// Package state is the replicated state machine of the built-in store. It implements the contract
// of package store on an ordered map, and encodes its requests and replies.
//
// The tables, by the first byte of their keys:
//
//	e  kind, key               → entity, if it has no index entries
//	i  kind, key               → entity, if it has some
//	j  kind, index names, key  → nothing; for each entity in i
//	x  kind, index, value, key → nothing
//	b  blob, offset            → part of a large value
//	u  blob                    → size and deadline, until a commit uses the blob
//	w  incarnation, row key          → value of the row
//	g  first key of w          → end of a range that is yet to be deleted
//	r  call, kind, key         → value of the result
//	m  id                      → message
//	s  status, seq             → id
//	t  kind, key, class, seq   → id
//	q  kind, next attempt, seq → id, if the message is pending and not blocked
//	n  next attempt, seq       → id; what format 2 had instead of q, until claims have converted it
//	o  kind, key               → number of pending ordered messages
//
// Results, completed messages and their index entries carry an expiry, which package kv enforces.
package state

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
)

const (
	tableEntities  = "e"
	tableIndexed   = "i"
	tableIndexSets = "j"
	tableIndex     = "x"
	tableBlobs     = kv.ImmutableTable
	tableUploads   = "u"
	tableRows      = "w"
	tableGarbage   = "g"
	tableResults   = "r"
	tableMessages  = "m"
	tableStatus    = "s"
	tableTargets   = "t"
	tableReady     = "q"
	tableOldReady  = "n"
	tableOrdered   = "o"
)

// Counters is the part of the state that is not in the database. Save it with each checkpoint.
type Counters struct {
	Now     int64         `json:"now"`              // the time of the latest write, in Unix microseconds
	Version store.Version `json:"version"`          // the highest entity version assigned so far
	Seq     uint64        `json:"seq"`              // the highest message Seq assigned so far
	ID      uint64        `json:"id,omitempty"`     // the highest id of a blob or an incarnation of rows assigned so far
	Format  int           `json:"format,omitempty"` // of the entries and records that may be written; 0 means 1

	// Blocked is the number of blocked messages, if Counted is set. The checkpoints of release 0.2 have neither. No
	// entry's effect depends on them, so replicas may differ in Counted.
	Blocked int  `json:"blocked,omitempty"`
	Counted bool `json:"counted,omitempty"`
}

// Machine executes requests. It is not safe for concurrent use, and must run under kv.Guard.
//
// Invariant: the effect of Apply depends only on Counters, the database and its arguments.
type Machine struct {
	DB *kv.DB
	Counters
	// readyFrom has, for some kinds, a key that is at most their first in tableReady. It lets a claim skip the
	// tombstones of delivered messages.
	readyFrom map[string]string
	// converted means that tableOldReady is known to be empty for good.
	converted bool
	spare     []store.Txn // see recycle
}

// session is the execution of one request.
type session struct {
	*Machine
	view *kv.View
	now  time.Time
	// format1 is set for an entry of that format. It must write exactly what it did in older versions, with which
	// other replicas may have applied it.
	format1 bool

	uploaded map[*store.Change]Blob // the states of the request that no entity has taken yet
	entities []entity               // of the current transaction's changes
	results  []kv.Item              // that the current transaction records
	coder    coder                  // for entities; a local one would escape to the heap
}

// newID returns an id that is at least the time, so that a forced recovery does not repeat those that it has lost.
func (s *session) newID() uint64 {
	s.ID = max(s.ID+1, uint64(s.Now))
	return s.ID
}

// Apply executes the request of a log entry at the time now, in Unix microseconds, and returns the
// encoded reply. supported is the newest format that the replica reads. After ErrUnreadable, the machine
// must not be used. It retains request, which must not change.
func (m *Machine) Apply(request []byte, now int64, supported int) ([]byte, error) {
	m.Now = max(m.Now, now)
	m.Format = max(m.Format, OpOf(request).format())
	reply, err := m.run(request, now, true)
	if errors.Is(err, ErrMalformed) {
		return nil, fmt.Errorf("%w: a log entry of an unknown layout", ErrUnreadable)
	}
	return reply, cmp.Or(err, m.CheckFormat(supported))
}

// Try reports whether Apply would fail, here or on a replica with the gaps in avoid. It changes nothing.
func (m *Machine) Try(request []byte, now int64, avoid []kv.Gap) error {
	trial := Machine{DB: m.DB, Counters: m.Counters}
	return m.DB.Try(avoid, func() error {
		_, err := trial.Apply(request, now, math.MaxInt)
		return err
	})
}

// CheckFormat fails with ErrUnreadable if the state needs a newer format than the supported one.
func (c *Counters) CheckFormat(supported int) error {
	return clusterversion.Check(c.Format-FormatOffset, supported-FormatOffset)
}

// Query executes a request without changing anything. A Claim returns no messages.
func (m *Machine) Query(request []byte, now int64) ([]byte, error) { return m.run(request, now, false) }

// Writes reports whether a request needs a log entry at the time now. A Claim does only if it
// would return messages or convert keys, and a Reclaim only if there is garbage, so that an idle store writes nothing.
func (m *Machine) Writes(request []byte, now int64) (writes bool, err error) {
	switch op := OpOf(request); op {
	case Reclaim:
		err = m.begin(now, func(s *session) { writes = s.hasGarbage() })
	case Claim:
		var req Request
		if req, err = decode(request, (*coder).request); err == nil {
			err = m.begin(now, func(s *session) { writes = s.claimWrites(req.Claim) })
		}
	default:
		writes = !op.IsRead()
	}
	return writes, err
}

func (m *Machine) begin(now int64, f func(*session)) error {
	now = max(m.Now, now)
	view, err := m.DB.View(now)
	if err != nil {
		return err
	}
	defer view.Close()
	f(&session{Machine: m, view: view, now: timeOf(now)})
	return nil
}

func (m *Machine) run(request []byte, now int64, write bool) (encoded []byte, err error) {
	req := Request{Txns: m.spare}
	defer func() { m.spare = recycle(req.Txns) }()
	if err := decodeInto(new(coder), request, &req, (*coder).request); err != nil {
		return nil, err
	}
	err = m.begin(now, func(s *session) {
		reply := s.execute(&req, write)
		encoded = reply.Encode()
	})
	return encoded, err
}

// recycle empties txns for decodeInto. It keeps the memory of the usual transaction: one change with one result.
func recycle(txns []store.Txn) []store.Txn {
	for i := range txns {
		changes := txns[i].Changes
		txns[i] = store.Txn{}
		usual := len(changes) == 1 && len(changes[0].Results) <= 1
		if usual {
			clear(changes[0].Results)
			changes[0] = store.Change{Results: changes[0].Results[:0]}
			txns[i].Changes = changes[:0]
		}
	}
	return txns[:0]
}

func (s *session) execute(req *Request, write bool) Reply {
	reply := Reply{Now: s.now}
	ok := true
	switch req.Op {
	case Commit, Check, commitFormat1, commitFormat2:
		s.format1 = req.Op == commitFormat1
		reply.Outcomes, ok = s.commitAll(req, write)
	case CommitUpload:
		reply.Outcomes, ok = s.commitUpload(req.Blob)
	case WritePiece:
		reply.Blob, ok = s.writePiece(req.Blob, req.Piece)
	case ReadPiece:
		reply.Piece, ok = s.readBlob(req.Blob, req.Offset, min(max(req.Blob.Size-req.Offset, 0), PieceBytes))
	case Claim:
		s.claim(&req.Claim, write, &reply)
	case claimFormat2:
		s.replayClaim(&req.Claim)
	case Load:
		reply.Values, reply.States = s.loadAll(req.Reads, req.Whole)
	case EraseResults:
		if write {
			s.eraseResults(req.Reads)
		}
	case Scan:
		reply.Records = s.scan(req.Scan)
	case Find:
		reply.Matches = s.find(&req.Find)
	case Reclaim:
		if write {
			s.reclaim()
		}
		reply.More = s.hasGarbage()
	case Messages:
		reply.Messages = s.list(req.Messages)
	case Upgrade:
		s.Format = max(s.Format, req.Format)
	case Backlog:
		reply.Backlog = s.backlog()
	}
	reply.blobLost = !ok
	return reply
}

// newKey returns a key of the table. All parts but the last are preceded by their length, so that
// the keys with the same earlier parts are adjacent, and ordered by the last.
func newKey(table string, parts ...string) string {
	key := append(make([]byte, 0, 128), table...)
	for i, p := range parts {
		if i < len(parts)-1 {
			key = binary.AppendUvarint(key, uint64(len(p)))
		}
		key = append(key, p...)
	}
	return string(key)
}

// splitKey returns the n parts of a key.
func splitKey(key string, n int) []string {
	parts := make([]string, n)
	c := coder{buf: []byte(key[1:]), decoding: true}
	for i := range n - 1 {
		text(&c, &parts[i])
	}
	parts[n-1] = string(c.buf)
	return parts
}

// mustDecode decodes a value of the database. The value has passed its checksum, so a panic is a bug.
func mustDecode[T any](it kv.Item, layout func(*coder, *T)) T {
	v, err := decode(it.Value, layout)
	if err != nil {
		panic(err)
	}
	return v
}

// replyBytes is the size at which a Claim stops early.
const replyBytes = 4 << 20

// loadAll answers a prefix of the reads, at least one.
func (s *session) loadAll(reads []store.Read, whole bool) (values []store.Value, states []StateRef) {
	values = make([]store.Value, 0, len(reads))
	for size := 0; len(values) < len(reads) && size < store.PageBytes; {
		v, state := s.load(reads[len(values)])
		if state.Size > PieceBytes && !whole {
			states = append(states, StateRef{Index: uint32(len(values)), Blob: state})
		} else if state.Size > 0 {
			v.Record.State = s.mustReadBlob(state)
		}
		values = append(values, v)
		size += len(v.Record.State) + len(v.Record.Meta)
		for _, row := range v.Rows {
			size += len(row.Key) + len(row.Value)
		}
		if v.Result != nil {
			size += len(v.Result.Value)
		} else if m := v.Message; m != nil {
			size += m.Size()
		}
	}
	return values, states
}

// load answers a read, except for a state that is in a blob.
func (s *session) load(r store.Read) (v store.Value, state Blob) {
	switch r.Type {
	case store.ReadMessage:
		if m := s.message(r.ID); s.hasTarget(m, r.Entity) || r.Entity == (store.EntityID{}) {
			v.Message = m
		}
	case store.ReadResult:
		if it, ok := s.view.Get(resultKey(r.Entity, r.ID)); ok {
			v.Result = &store.Result{Call: r.ID, Value: it.Value, Expires: timeOf(it.Expires)}
		}
	default:
		var e entity
		s.getEntity(r.Entity, &e)
		v.Record = store.Record{Entity: r.Entity, Version: e.Version}
		if r.Type == store.ReadRows {
			v.Rows = s.readRows(e.incarnation, r.Rows)
		} else if e.Version != r.Known {
			v.Record = e.Record
			state = e.blob
		}
	}
	return v, state
}

// resultKey starts with the call, because generated ids sort by expiry. A checkpoint then touches
// few pages.
func resultKey(id store.EntityID, call string) string {
	return newKey(tableResults, call, id.Kind, id.Key)
}
