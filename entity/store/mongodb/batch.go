package mongodb

import (
	"slices"
	"strconv"

	"github.com/meshnode/meshnode/entity/store"
)

// batch applies transactions to a workset, one after another and without I/O.
//
// Invariant: an applied transaction changes the head of every entity that it names. MongoDB detects only conflicts
// between writes, so this is what makes transactions serializable, also across shards.
type batch struct {
	workset
	// now is store time, in Unix microseconds.
	now int64
	// last is the greatest result of next.
	last int64
	// timers has the ids of timers by entity. It includes all timers of the entities that the batch deletes.
	timers map[string][]docID
	// stalled has the entities whose first pending Ordered message is still blocked.
	stalled map[string]bool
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
		d.Expires = 0
		onlyLock := d.Version == 0 && d.Queued == 0
		if onlyLock {
			d.Expires = d.Last + 1
		}
	}
}

// conflicts reports whether a precondition of t does not hold.
func (b *batch) conflicts(t *store.Txn) bool {
	for i := range t.Changes {
		if b.changeConflicts(&t.Changes[i]) {
			return true
		}
	}
	for i := range t.Updates {
		u := &t.Updates[i]
		d := b.docs[idOf(u.Target, typeMessage, u.ID)]
		asExpected := d != nil && uint64(d.Message.Seq) == u.Seq && d.Message.Class.status() == u.From
		if !asExpected {
			return true
		}
	}
	return false
}

func (b *batch) changeConflicts(c *store.Change) bool {
	var version store.Version
	if head := b.docs[headID(c.Entity)]; head != nil {
		version = store.Version(head.Version)
	}
	if version != c.Version {
		return true
	}
	needsEntity := c.Op == store.Patch || c.Op == store.Reindex
	if needsEntity && version == 0 {
		return true
	}

	for _, r := range c.Results {
		expired := r.Expires.UnixMicro() <= b.now
		recorded := b.docs[idOf(c.Entity, typeResult, r.Call)].live(b.now)
		if expired || recorded {
			return true
		}
	}
	return false
}

// apply applies a transaction unless it conflicts.
func (b *batch) apply(t *store.Txn) store.Outcome {
	out := store.Outcome{Now: timeOf(b.now)}
	if b.conflicts(t) {
		out.Err = store.ErrConflict
		return out
	}

	for i := range t.Updates {
		b.update(&t.Updates[i])
	}

	// All entities get the same version, which is new to each of them once all are locked.
	heads := make([]*document, len(t.Changes))
	for i := range t.Changes {
		heads[i] = b.lock(t.Changes[i].Entity)
	}
	version := b.last
	for i, head := range heads {
		c := &t.Changes[i]
		b.change(head, c, version)
		if i == 0 || c.Op.Writes() {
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

// change applies c to the entity with this head. A write gives it the version.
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
		b.reindex(head, c) // A deletion has no entries, so this removes all.
		b.deleteEntity(head)
	}

	if c.Op.Writes() {
		head.Version = version
		head.Last = version
		b.writeRows(head, c)
	}
}

// deleteEntity deletes an entity's state, rows and timers. Its head remains, as the lock on its other records.
func (b *batch) deleteEntity(head *document) {
	rowPrefix := head.rowID("").Key
	b.discard(head, rowPrefix, rowPrefix+sep)
	for _, id := range b.timers[head.ID.Entity] {
		b.removeTimer(id)
	}

	absent := b.put(head.ID)
	absent.Last = head.Last
	absent.Queued = head.Queued
	head.Version = 0 // apply reads the outcome's version from the old head.
}

func (b *batch) writeRows(head *document, c *store.Change) {
	if len(c.Rows) > 0 && head.Incarnation == 0 {
		head.Incarnation = head.Version
	}
	for _, row := range c.Rows {
		id := head.rowID(row.Key)
		if len(row.Value) == 0 {
			b.remove(id)
		} else {
			d := b.put(id)
			b.set(d, &d.Data, row.Value)
		}
	}
	for _, keys := range c.Discard {
		b.discard(head, head.rowID(keys.From).Key, head.rowID(keys.To).Key)
	}
}

// discard leaves a range of rows to the pruner, so that the cost of a commit does not depend on their number.
func (b *batch) discard(head *document, from, to string) {
	hasRows := head.Incarnation != 0
	if !hasRows || from >= to {
		return
	}
	uniqueName := strconv.FormatInt(b.next(head), 16)
	d := b.put(docID{Entity: head.ID.Entity, Key: typeGarbage + uniqueName})
	d.Expires = b.now
	d.Garbage = &store.Range{From: from, To: to}
}

// reindex gives an entity the index entries of c. It writes only the entries that change.
func (b *batch) reindex(head *document, c *store.Change) {
	old := head.Indexes
	head.Indexes = nil
	head.Coverage = entityKey(c.Entity.Kind, "")
	for _, e := range c.Indexes {
		head.Indexes = append(head.Indexes, store.IndexEntry{Index: encode(e.Index), Value: encode(e.Value)})
		head.Coverage += encode(e.Index) + sep
	}

	for _, e := range old {
		if !slices.Contains(head.Indexes, e) {
			b.remove(head.entryID(e))
		}
	}
	for i, e := range c.Indexes {
		if e.Value == "" || slices.Contains(old, head.Indexes[i]) {
			continue
		}
		d := b.put(idOf(c.Entity, typeEntry, e.Index))
		d.Entry = entryKey(c.Entity.Kind, e.Index, store.Match{Value: e.Value, Key: c.Entity.Key})
		d.Data.Bytes = []byte(e.Value)
	}
}

// removeTimer removes a message if it exists and is a timer.
func (b *batch) removeTimer(id docID) {
	if d := b.docs[id]; d != nil && d.Message.Timer != "" {
		b.remove(id)
	}
}

// send returns false if it skips m.
func (b *batch) send(m *store.Message) bool {
	head := b.lock(m.Target)
	id := idOf(m.Target, typeMessage, m.ID)
	role := rolePlain
	switch {
	case m.Timer != "":
		role = roleTimer
		b.removeTimer(id)
		b.timers[id.Entity] = append(b.timers[id.Entity], id)
	case m.Ordered:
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
		head.Queued++
		if head.Queued > 1 {
			role = roleBlocked
		}
	}
	m.Class = classOf(store.Pending, role)
	m.Seq = b.next(head)
	m.Due = due
	m.Next = due
	m.Attempts = 0
}

// dequeue accounts for an ordered message with this role that is no longer pending.
func (b *batch) dequeue(head *document, role class) {
	head.Queued--
	wasFirst := role == roleOrdered
	switch {
	case head.Queued == 0:
		delete(b.stalled, head.ID.Entity)
	case wasFirst:
		b.stalled[head.ID.Entity] = true
	}
}

// update applies an update as store.Update describes it.
func (b *batch) update(u *store.Update) {
	head := b.lock(u.Target)
	d := b.docs[idOf(u.Target, typeMessage, u.ID)]
	b.dirty[d.ID] = true

	m := d.Message
	m.Claimed = u.Claimed
	m.Crashes = u.Crashes
	m.Code = int64(u.Code)
	b.set(d, &m.Error, []byte(u.Error))
	b.set(d, &m.Reply, u.Reply)
	if u.From == store.Done {
		b.set(d, &d.Data, nil)
	}
	if u.Unattempted {
		m.Attempts = max(m.Attempts-1, 0)
	}

	role := m.Class.role()
	afterDelay := b.now + u.Delay.Microseconds()
	if u.To == store.Pending {
		m.Next = afterDelay
		if u.From == store.Dead {
			b.enqueue(head, m, role, afterDelay)
		}
		return
	}

	if u.From == store.Pending && m.Class.ordered() {
		b.dequeue(head, role)
	}
	if role == roleBlocked {
		role = roleOrdered // Only a pending message is blocked.
	}
	m.Class = classOf(u.To, role)
	if u.To == store.Done {
		d.Expires = afterDelay
	}
	if !d.live(b.now) {
		b.remove(d.ID)
	}
}
