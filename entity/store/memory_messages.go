package store

import (
	"bytes"
	"cmp"
	"time"

	"github.com/google/btree"
)

type storedMessage struct {
	Message
	expires time.Time // of a message that is Done
}

// messageIndex orders the messages that satisfy a condition.
type messageIndex struct {
	tree[*storedMessage]
	includes func(*storedMessage) bool
}

// newMessageIndex returns an index that is ordered by compare, and then by Seq.
func newMessageIndex(includes func(*storedMessage) bool, compare func(a, b *storedMessage) int) messageIndex {
	less := func(a, b *storedMessage) bool { return cmp.Or(compare(a, b), cmp.Compare(a.Seq, b.Seq)) < 0 }
	return messageIndex{btree.NewG(treeDegree, less), includes}
}

// first returns the target's message with the lowest Seq, or nil. The index must be by target.
func (x messageIndex) first(target EntityID) (first *storedMessage) {
	x.AscendGreaterOrEqual(&storedMessage{Message: Message{Target: target}}, func(m *storedMessage) bool {
		if m.Target == target {
			first = m
		}
		return false
	})
	return first
}

// messageTable holds the messages of a Memory.
//
// Invariant: each index holds exactly the values of byID that it includes. The fields that an index
// depends on therefore change only between remove and insert, or in unblock.
type messageTable struct {
	seq     uint64 // the greatest that any message has had
	byID    map[string]*storedMessage
	blocked int // the number of values of byID that are Blocked

	all, dead                 messageIndex // by Seq
	targets, timers, sequence messageIndex // by target: all; timers; pending Ordered messages
	ready                     messageIndex // by kind and NextAttempt: pending and not Blocked
	done                      messageIndex // by expiry
}

func newMessageTable() *messageTable {
	always := func(*storedMessage) bool { return true }
	bySeq := func(_, _ *storedMessage) int { return 0 }
	byTarget := func(a, b *storedMessage) int { return compareEntities(a.Target, b.Target) }
	byKindAndTime := func(a, b *storedMessage) int {
		return cmp.Or(cmp.Compare(a.Target.Kind, b.Target.Kind), a.NextAttempt.Compare(b.NextAttempt))
	}
	byExpiry := func(a, b *storedMessage) int { return a.expires.Compare(b.expires) }
	return &messageTable{
		byID:     make(map[string]*storedMessage),
		all:      newMessageIndex(always, bySeq),
		dead:     newMessageIndex(func(m *storedMessage) bool { return m.Status == Dead }, bySeq),
		targets:  newMessageIndex(always, byTarget),
		timers:   newMessageIndex(func(m *storedMessage) bool { return m.Timer != "" }, byTarget),
		sequence: newMessageIndex(func(m *storedMessage) bool { return m.Status == Pending && m.Ordered }, byTarget),
		ready:    newMessageIndex(func(m *storedMessage) bool { return m.Status == Pending && !m.Blocked }, byKindAndTime),
		done:     newMessageIndex(func(m *storedMessage) bool { return m.Status == Done }, byExpiry),
	}
}

func (t *messageTable) indexes() [7]messageIndex {
	return [...]messageIndex{t.all, t.dead, t.targets, t.timers, t.sequence, t.ready, t.done}
}

// insert adds m, and sets its Blocked.
func (t *messageTable) insert(m *storedMessage) {
	m.Blocked = false
	if t.sequence.includes(m) {
		head := t.sequence.first(m.Target)
		m.Blocked = head != nil && head.Seq < m.Seq
	}
	if m.Blocked {
		t.blocked++
	}
	t.byID[m.ID] = m
	for _, x := range t.indexes() {
		if x.includes(m) {
			x.ReplaceOrInsert(m)
		}
	}
}

// remove deletes m. If m is Ordered, the caller must call unblock.
func (t *messageTable) remove(m *storedMessage) {
	if m.Blocked {
		t.blocked--
	}
	delete(t.byID, m.ID)
	for _, x := range t.indexes() {
		if x.includes(m) {
			x.Delete(m)
		}
	}
}

// unblock makes the target's first pending Ordered message deliverable.
func (t *messageTable) unblock(target EntityID) {
	if head := t.sequence.first(target); head != nil && head.Blocked {
		head.Blocked = false
		t.blocked--
		t.ready.ReplaceOrInsert(head)
	}
}

func (t *messageTable) expire(now time.Time) {
	for m, ok := t.done.Min(); ok && !m.expires.After(now); m, ok = t.done.Min() {
		t.remove(m)
	}
}

// send stores a copy of the sender's fields of m, and reports false if it skips m instead.
func (t *messageTable) send(m *Message, now time.Time) bool {
	if m.Timer != "" {
		t.removeTimer(MessageID{m.Target, m.ID})
	}
	if t.byID[m.ID] != nil {
		return false
	}
	due := storedTime(m.Due)
	if m.Due.IsZero() {
		due = storedTime(now.Add(m.Delay))
	}
	t.seq++
	t.insert(&storedMessage{Message: Message{
		ID: m.ID, Target: m.Target, Method: m.Method, Body: bytes.Clone(m.Body), Header: bytes.Clone(m.Header),
		Timer: m.Timer, Ordered: m.Ordered, Due: due,
		Seq: t.seq, Created: now, Status: Pending, NextAttempt: due,
	}})
	return true
}

// update applies u, whose precondition holds.
func (t *messageTable) update(u *Update, now time.Time) {
	m := t.byID[u.ID]
	t.remove(m)
	m.Status = u.To
	m.Progress = u.Progress
	m.Reply = bytes.Clone(u.Reply)
	if u.From == Done {
		m.Body = nil
	}
	if u.Unattempted {
		m.Attempts = max(m.Attempts-1, 0)
	}
	at := storedTime(now.Add(u.Delay))
	switch {
	case u.To == Done:
		m.expires = at
	case u.To == Pending && u.From == Dead:
		t.seq++
		m.Seq = t.seq
		m.Due = at
		m.NextAttempt = at
		m.Attempts = 0
	case u.To == Pending:
		m.NextAttempt = at
	}
	if m.Status != Done || m.expires.After(now) {
		t.insert(m)
	}
	if m.Ordered {
		t.unblock(m.Target)
	}
}

func (t *messageTable) removeTimer(id MessageID) {
	if m := t.byID[id.ID]; m != nil && m.Target == id.Target && m.Timer != "" {
		t.remove(m)
	}
}

func (t *messageTable) removeTimers(target EntityID) {
	for m := t.timers.first(target); m != nil; m = t.timers.first(target) {
		t.remove(m)
	}
}

func (t *messageTable) list(q MessageQuery) (page []Message) {
	index := t.all
	start := &storedMessage{Message: Message{Seq: q.After}}
	switch {
	case q.Target != nil && q.Timers:
		index = t.timers
		start.Target = *q.Target
	case q.Target != nil:
		index = t.targets
		start.Target = *q.Target
	case q.Status == Dead:
		index = t.dead
	}
	index.AscendGreaterOrEqual(start, func(m *storedMessage) bool {
		if q.Target != nil && m.Target != *q.Target {
			return false
		}
		if m.Seq > q.After && (q.Status == 0 || m.Status == q.Status) && (!q.Timers || m.Timer != "") {
			summary := m.Message
			summary.Body = nil
			summary.Reply = nil
			page = append(page, cloneMessage(summary))
		}
		return len(page) < q.Limit
	})
	return page
}

func cloneMessage(m Message) Message {
	m.Body = bytes.Clone(m.Body)
	m.Header = bytes.Clone(m.Header)
	m.Reply = bytes.Clone(m.Reply)
	return m
}
