package mongodb

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/meshnode/meshnode/store"
)

// batch applies transactions to a workset, one after another and without I/O.
//
// Invariant: an applied transaction changes the head of every entity that it names. MongoDB detects only conflicts
// between writes, so this is what makes transactions serializable, also across shards.
type batch struct {
	workset
	now     int64
	last    int64              // the greatest result of next
	timers  map[string][]docID // by entity; includes all timers of those that the batch deletes
	stalled map[string]bool    // the entities whose first pending Ordered message is still blocked
}

// lock returns the entity's head, and makes sure that it changes: the server skips a write that changes nothing.
func (b *batch) lock(e store.EntityID) *document {
	id := headID(e)
	head := b.docs[id]
	if head == nil {
		head = b.put(id)
	}
	b.dirty[id] = true
	b.next(head)
	return head
}

// next returns a number that the entity has not had as a version or Seq. Those of a pruned head are below now.
func (b *batch) next(head *document) int64 {
	b.last = max(b.last, head.Last+1, b.now)
	head.Last = b.last
	return b.last
}

// expireHeads lets the pruner delete the heads that only served as locks, once store time has passed their Last.
func (b *batch) expireHeads() {
	for _, d := range b.docs {
		if d.Type != typeHead {
			continue
		}
		if d.Expires = 0; d.Version == 0 && d.Queued == 0 {
			d.Expires = d.Last + 1
		}
	}
}

func (b *batch) conflicts(t *store.Txn) bool {
	for _, c := range t.Changes {
		var version store.Version
		if head := b.docs[headID(c.Entity)]; head != nil {
			version = store.Version(head.Version)
		}
		if version != c.Version || version == 0 && (c.Op == store.Patch || c.Op == store.Reindex) {
			return true
		}
		for _, r := range c.Results {
			if r.Expires.UnixMicro() <= b.now || b.docs[idOf(c.Entity, typeResult, r.Call)].live(b.now) {
				return true
			}
		}
	}
	return slices.ContainsFunc(t.Updates, func(u store.Update) bool {
		d := b.docs[idOf(u.Target, typeMessage, u.ID)]
		return d == nil || uint64(d.Message.Seq) != u.Seq || d.Message.Class.status() != u.From
	})
}

func (b *batch) apply(t *store.Txn) store.Outcome {
	out := store.Outcome{Now: timeOf(b.now)}
	if b.conflicts(t) {
		out.Err = store.ErrConflict
		return out
	}
	for i := range t.Updates {
		b.update(&t.Updates[i])
	}
	heads := make([]*document, len(t.Changes))
	for i := range t.Changes {
		heads[i] = b.lock(t.Changes[i].Entity)
	}
	version := b.last
	for i, head := range heads {
		if b.change(head, &t.Changes[i], version); i == 0 || t.Changes[i].Op.Writes() {
			out.Version = store.Version(head.Version)
		}
	}
	for _, m := range t.Remove {
		b.lock(m.Target)
		b.removeTimer(idOf(m.Target, typeMessage, m.ID))
	}
	for i := range t.Send {
		if !b.send(&t.Send[i]) {
			out.Skipped++
		}
	}
	return out
}

func (b *batch) change(head *document, c *store.Change, version int64) {
	for _, r := range c.Results {
		d := b.put(idOf(c.Entity, typeResult, r.Call))
		d.Expires = r.Expires.UnixMicro()
		b.set(d, &d.Data, r.Value)
	}
	switch c.Op {
	case store.Put:
		head.Schema = c.Schema
		b.set(head, &head.Data, c.State)
		b.set(head, &head.Meta, c.Meta)
		b.reindex(head, c)
	case store.Patch:
		if len(c.Meta) > 0 {
			b.set(head, &head.Meta, c.Meta)
		}
	case store.Reindex:
		b.reindex(head, c)
	case store.Delete:
		b.reindex(head, c)
		b.discard(head, head.rowID("").Key, head.rowID("").Key+sep)
		for _, id := range b.timers[head.ID.Entity] {
			b.removeTimer(id)
		}
		absent := b.put(head.ID)
		absent.Last, absent.Queued, head.Version = head.Last, head.Queued, 0
	}
	if c.Op.Writes() {
		head.Version, head.Last = version, version
		b.writeRows(head, c)
	}
}

func (b *batch) writeRows(head *document, c *store.Change) {
	for _, row := range c.Rows {
		if head.Incarnation = cmp.Or(head.Incarnation, head.Version); len(row.Value) == 0 {
			b.remove(head.rowID(row.Key))
		} else {
			d := b.put(head.rowID(row.Key))
			b.set(d, &d.Data, row.Value)
		}
	}
	for _, keys := range c.Discard {
		b.discard(head, head.rowID(keys.From).Key, head.rowID(keys.To).Key)
	}
}

// discard leaves a range of rows to the pruner, so that the cost of a commit does not depend on their number.
func (b *batch) discard(head *document, from, to string) {
	if head.Incarnation != 0 && from < to {
		d := b.put(docID{head.ID.Entity, typeGarbage + strconv.FormatInt(b.next(head), 16)})
		d.Expires, d.Garbage = b.now, &store.Range{From: from, To: to}
	}
}

// reindex writes only the entries that change.
func (b *batch) reindex(head *document, c *store.Change) {
	old := head.Indexes
	head.Indexes, head.Coverage = nil, entityKey(c.Entity.Kind, "")
	for _, e := range c.Indexes {
		head.Indexes = append(head.Indexes, store.IndexEntry{Index: encode(e.Index), Value: encode(e.Value)})
		head.Coverage += encode(e.Index) + sep
	}
	for _, e := range old {
		if !slices.Contains(head.Indexes, e) {
			b.remove(docID{head.ID.Entity, typeEntry + e.Index})
		}
	}
	for i, e := range c.Indexes {
		if e.Value != "" && !slices.Contains(old, head.Indexes[i]) {
			d := b.put(idOf(c.Entity, typeEntry, e.Index))
			d.Entry, d.Data.Bytes = entryKey(c.Entity.Kind, e.Index, store.Match{Value: e.Value, Key: c.Entity.Key}), []byte(e.Value)
		}
	}
}

func (b *batch) removeTimer(id docID) {
	if d := b.docs[id]; d != nil && d.Message.Timer != "" {
		b.remove(id)
	}
}

// send returns false if it skips m.
func (b *batch) send(m *store.Message) bool {
	head, id, role := b.lock(m.Target), idOf(m.Target, typeMessage, m.ID), rolePlain
	if m.Timer != "" {
		b.removeTimer(id)
		role, b.timers[id.Entity] = roleTimer, append(b.timers[id.Entity], id)
	} else if m.Ordered {
		role = roleOrdered
	}
	if b.docs[id].live(b.now) {
		return false
	}
	due := m.Due.UnixMicro()
	if m.Due.IsZero() {
		due = b.now + m.Delay.Microseconds()
	}
	d := b.put(id)
	d.Message = &message{Method: encode(m.Method), Timer: encode(m.Timer), Created: b.now}
	b.set(d, &d.Data, m.Body)
	b.set(d, &d.Meta, m.Header)
	b.enqueue(head, d.Message, role, due)
	return true
}

// enqueue makes m the last pending message of its target.
func (b *batch) enqueue(head *document, m *message, role class, due int64) {
	if role == roleOrdered {
		if head.Queued++; head.Queued > 1 {
			role = roleBlocked
		}
	}
	m.Class, m.Seq, m.Due, m.Next, m.Attempts = classOf(store.Pending, role), b.next(head), due, due, 0
}

func (b *batch) update(u *store.Update) {
	head, d := b.lock(u.Target), b.docs[idOf(u.Target, typeMessage, u.ID)]
	m, role, at := d.Message, d.Message.Class.role(), b.now+u.Delay.Microseconds()
	b.dirty[d.ID] = true
	m.Claimed, m.Crashes, m.Code = u.Claimed, u.Crashes, int64(u.Code)
	b.set(d, &m.Error, []byte(u.Error))
	b.set(d, &m.Reply, u.Reply)
	if u.To == store.Pending {
		if m.Next = at; u.From == store.Dead {
			b.enqueue(head, m, role, at)
		}
		return
	}
	if u.From == store.Pending && role >= roleOrdered {
		if head.Queued--; head.Queued == 0 {
			delete(b.stalled, d.ID.Entity)
		} else if role == roleOrdered {
			b.stalled[d.ID.Entity] = true
		}
	}
	if m.Class = classOf(u.To, min(role, roleOrdered)); u.To == store.Done {
		d.Expires = at
	}
	if !d.live(b.now) {
		b.remove(d.ID)
	}
}
