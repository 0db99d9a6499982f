// Package state is the replicated state machine of the built-in store. It implements the contract
// of package store on an ordered map, and encodes its requests and replies.
//
// The tables, by the first byte of their keys:
//
//	e  kind, key              → version, schema, state
//	r  call, kind, key        → value of the result
//	m  id                     → message
//	s  status, seq            → id
//	t  kind, key, class, seq  → id
//	n  next attempt, seq      → id, if the message is pending and not blocked
//	o  kind, key              → number of pending ordered messages
//
// Results, completed messages and their index entries carry an expiry, which package kv enforces.
package state

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/builtin/internal/kv"
)

const (
	tableEntities = "e"
	tableResults  = "r"
	tableMessages = "m"
	tableStatus   = "s"
	tableTargets  = "t"
	tableReady    = "n"
	tableOrdered  = "o"
)

// Counters is the part of the state that is not in the database. Save it with each checkpoint.
type Counters struct {
	Now     int64         `json:"now"`              // the time of the latest write, in Unix microseconds
	Version store.Version `json:"version"`          // the highest entity version assigned so far
	Seq     uint64        `json:"seq"`              // the highest message Seq assigned so far
	Format  int           `json:"format,omitempty"` // of the entries and records that may be written; 0 means 1
}

// Machine executes requests. It is not safe for concurrent use, and must run under kv.Guard.
//
// Invariant: the effect of Apply depends only on Counters, the database and its arguments.
type Machine struct {
	DB *kv.DB
	Counters
	// readyFrom is at most the first key of tableReady. It lets a claim skip the tombstones of
	// delivered messages.
	readyFrom string
}

// session is the execution of one request.
type session struct {
	*Machine
	view *kv.View
	now  time.Time
}

// Apply executes the request of a log entry at the time now, in Unix microseconds, and returns the
// encoded reply. supported is the newest format that the replica reads. After ErrUnreadable, the machine
// must not be used.
func (m *Machine) Apply(request []byte, now int64, supported int) ([]byte, error) {
	m.Now = max(m.Now, now)
	reply, err := m.run(request, now, true)
	if errors.Is(err, ErrMalformed) {
		return nil, fmt.Errorf("%w: a log entry of an unknown layout", ErrUnreadable)
	}
	return reply, cmp.Or(err, m.CheckFormat(supported))
}

// CheckFormat fails with ErrUnreadable if the state needs a newer format than the supported one.
func (c *Counters) CheckFormat(supported int) error {
	if c.Format > supported {
		return fmt.Errorf("%w: it has format %d, but this node supports %d; upgrade meshnode", ErrUnreadable, c.Format, supported)
	}
	return nil
}

// Query executes a request without changing anything. A Claim returns no messages.
func (m *Machine) Query(request []byte, now int64) ([]byte, error) { return m.run(request, now, false) }

// Writes reports whether a request needs a log entry at the time now. A Claim does only if it
// would return messages, so that an idle store writes nothing.
func (m *Machine) Writes(request []byte, now int64) (writes bool, err error) {
	if op := OpOf(request); op != Claim {
		return !op.IsRead(), nil
	}
	err = m.begin(now, func(s *session) {
		_, next := s.deliverable(0)
		writes = !next.IsZero() && !next.After(s.now)
	})
	return writes, err
}

func (m *Machine) begin(now int64, f func(*session)) error {
	now = max(m.Now, now)
	view, err := m.DB.View(now)
	if err != nil {
		return err
	}
	defer view.Close()
	f(&session{m, view, timeOf(now)})
	return nil
}

func (m *Machine) run(request []byte, now int64, write bool) (encoded []byte, err error) {
	req, err := decode(request, (*coder).request)
	if err != nil {
		return nil, err
	}
	err = m.begin(now, func(s *session) {
		reply := s.execute(&req, write)
		encoded = reply.Encode()
	})
	return encoded, err
}

func (s *session) execute(req *Request, write bool) Reply {
	reply := Reply{Now: s.now}
	switch req.Op {
	case Commit, Check:
		reply.Outcomes = make([]store.Outcome, len(req.Txns))
		for i := range req.Txns {
			reply.Outcomes[i] = s.commit(&req.Txns[i], write)
		}
	case Claim:
		if !write {
			req.Limit = 0
		}
		reply.Messages, reply.Earliest = s.claim(req.Limit, req.Lease)
	case Load:
		reply.Values = s.loadAll(req.Reads)
	case Scan:
		reply.Records = s.scan(req.Scan)
	case Messages:
		reply.Messages = s.list(req.Messages)
	case Upgrade:
		s.Format = max(s.Format, req.Format)
	case Backlog:
		s.backlog(&reply)
	}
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
	parts, c := make([]string, n), coder{buf: []byte(key[1:]), decoding: true}
	for i := range n - 1 {
		text(&c, &parts[i])
	}
	parts[n-1] = string(c.buf)
	return parts
}

// mustDecode decodes a value of the database. kv.Guard reports its panic as corruption.
func mustDecode[T any](it kv.Item, layout func(*coder, *T)) T {
	v, err := decode(it.Value, layout)
	if err != nil {
		panic(err)
	}
	return v
}

// replyBytes is the size at which a Load or a Claim stops early.
const replyBytes = 4 << 20

// loadAll answers a prefix of the reads, at least one.
func (s *session) loadAll(reads []store.Read) []store.Value {
	values := make([]store.Value, 0, len(reads))
	for size := 0; len(values) < len(reads) && size < replyBytes; {
		v := s.load(reads[len(values)])
		values, size = append(values, v), size+len(v.Record.State)
		if v.Result != nil {
			size += len(v.Result.Value)
		} else if m := v.Message; m != nil {
			size += len(m.Body) + len(m.Header) + len(m.Reply)
		}
	}
	return values
}

func (s *session) load(r store.Read) (v store.Value) {
	switch {
	case r.Message != "":
		v.Message = s.message(r.Message)
	case r.Call != "":
		if it, ok := s.view.Get(resultKey(r.Entity, r.Call)); ok {
			v.Result = &store.Result{Call: r.Call, Value: it.Value, Expires: timeOf(it.Expires)}
		}
	default:
		v.Record = s.record(r.Entity)
	}
	return v
}

func entityKey(id store.EntityID) string { return newKey(tableEntities, id.Kind, id.Key) }

// resultKey starts with the call, because generated ids sort by expiry. A checkpoint then touches
// few pages.
func resultKey(id store.EntityID, call string) string {
	return newKey(tableResults, call, id.Kind, id.Key)
}

func (s *session) record(id store.EntityID) (r store.Record) {
	if it, ok := s.view.Get(entityKey(id)); ok {
		r = mustDecode(it, (*coder).storedRecord)
	}
	r.Entity = id
	return r
}

func (s *session) scan(q store.ScanQuery) (page []store.Record) {
	kind := newKey(tableEntities, q.Kind, "")
	for it := range s.view.Scan(kind+q.Prefix, kind+q.From) {
		r := mustDecode(it, (*coder).storedRecord)
		r.Entity, r.State = store.EntityID{Kind: q.Kind, Key: it.Key[len(kind):]}, nil
		if page = append(page, r); len(page) >= q.Limit {
			break
		}
	}
	return page
}

func (s *session) commit(t *store.Txn, write bool) (out store.Outcome) {
	if s.conflicts(t) {
		return store.Outcome{Err: store.ErrConflict}
	}
	if len(t.Changes) > 0 {
		out.Version = t.Changes[0].Version
	}
	if !write {
		return out
	}
	for i := range t.Updates {
		s.update(&t.Updates[i])
	}
	for i := range t.Changes {
		out.Version = s.change(&t.Changes[i])
	}
	for _, id := range t.Remove {
		if m := s.message(id); m != nil && m.Timer != "" {
			s.replace(m, nil, 0)
		}
	}
	for i := range t.Send {
		if !s.send(t.Send[i]) {
			out.Skipped++
		}
	}
	return out
}

func (s *session) conflicts(t *store.Txn) bool {
	for i := range t.Changes {
		c := &t.Changes[i]
		if s.record(c.Entity).Version != c.Version {
			return true
		}
		for _, r := range c.Results {
			if _, recorded := s.view.Get(resultKey(c.Entity, r.Call)); recorded || !r.Expires.After(s.now) {
				return true
			}
		}
	}
	for i := range t.Updates {
		u := &t.Updates[i]
		if m := s.message(u.ID); m == nil || m.Seq != u.Seq || m.Status != u.From {
			return true
		}
	}
	return false
}

// change applies c and returns the entity's version.
func (s *session) change(c *store.Change) store.Version {
	for _, r := range c.Results {
		s.DB.Put(kv.Item{Key: resultKey(c.Entity, r.Call), Value: append([]byte{}, r.Value...), Expires: r.Expires.UnixMicro()})
	}
	switch c.Op {
	case store.Put:
		s.Version = max(s.Version+1, store.Version(s.Now))
		r := store.Record{Version: s.Version, Schema: c.Schema, State: c.State}
		s.DB.Put(kv.Item{Key: entityKey(c.Entity), Value: encode(make([]byte, 0, 20+len(c.State)), &r, (*coder).storedRecord)})
		return s.Version
	case store.Delete:
		s.DB.Delete(entityKey(c.Entity))
		s.removeTimers(c.Entity)
		return 0
	default:
		return c.Version
	}
}
