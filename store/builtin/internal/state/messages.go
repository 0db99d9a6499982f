package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"time"

	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/store/builtin/internal/kv"
)

// The classes of a target's messages.
const (
	classTimer   = "t"
	classOrdered = "o" // pending and ordered
	classPending = "p" // and not ordered
	classDone    = "d"
	classDead    = "x"
)

func classOf(m *store.Message) string {
	switch {
	case m == nil:
		return ""
	case m.Timer != "":
		return classTimer
	case m.Ordered && m.Status == store.Pending:
		return classOrdered
	case m.Status == store.Pending:
		return classPending
	case m.Status == store.Done:
		return classDone
	}
	return classDead
}

// sortable encodes n so that byte order is numeric order.
func sortable(n uint64) string { return string(binary.BigEndian.AppendUint64(nil, n)) }

func statusPrefix(s store.Status) string { return tableStatus + string([]byte{byte(s)}) }

func targetPrefix(id store.EntityID, class string) string {
	return newKey(tableTargets, id.Kind, id.Key, class)
}

// nextAttemptOf returns the time in a key of tableReady.
func nextAttemptOf(key string) time.Time {
	return timeOf(int64(binary.BigEndian.Uint64([]byte(key[1:]))))
}

// indexKeys returns the keys of m in tableStatus, tableTargets and tableReady. A key is empty if m
// is not in that table.
func indexKeys(m *store.Message) (keys [3]string) {
	if m == nil {
		return keys
	}
	seq := sortable(m.Seq)
	keys[0], keys[1] = statusPrefix(m.Status)+seq, targetPrefix(m.Target, classOf(m))+seq
	if m.Status == store.Pending && !m.Blocked {
		keys[2] = tableReady + sortable(uint64(max(m.NextAttempt.UnixMicro(), 0))) + seq
	}
	return keys
}

func (s *session) message(id string) *store.Message {
	it, ok := s.view.Get(tableMessages + id)
	if !ok {
		return nil
	}
	return new(mustDecode(it, (*coder).message))
}

// indexed returns the messages of an index whose Seq is greater than after.
func (s *session) indexed(prefix string, after uint64) iter.Seq[*store.Message] {
	return func(yield func(*store.Message) bool) {
		for it := range s.view.Scan(prefix, prefix+sortable(after)+"\x00") {
			if !yield(s.message(string(it.Value))) {
				return
			}
		}
	}
}

// replace stores next in place of old, and maintains the indexes and the order of their target.
// Either may be nil. It sets next.Blocked.
func (s *session) replace(old, next *store.Message, expires int64) {
	wasOrdered, isOrdered := classOf(old) == classOrdered, classOf(next) == classOrdered
	if isOrdered && !wasOrdered { // it has the greatest Seq, so all others precede it
		next.Blocked = s.addOrdered(next.Target, +1) > 1
	} else if !isOrdered && next != nil {
		next.Blocked = false
	}
	oldKeys, keys := indexKeys(old), indexKeys(next)
	for i, key := range keys {
		if oldKeys[i] != "" && oldKeys[i] != key {
			s.DB.Delete(oldKeys[i])
		}
		if key != "" && (oldKeys[i] != key || expires != 0) {
			s.DB.Put(kv.Item{Key: key, Value: []byte(next.ID), Expires: expires})
		}
	}
	if ready := keys[2]; ready != "" {
		s.readyFrom = min(s.readyFrom, ready)
	}
	if next == nil {
		s.DB.Delete(tableMessages + old.ID)
	} else {
		buf := make([]byte, 0, 192+len(next.Body)+len(next.Header)+len(next.Reply))
		s.DB.Put(kv.Item{Key: tableMessages + next.ID, Value: encode(buf, next, (*coder).message), Expires: expires})
	}
	if wasOrdered && !isOrdered {
		if left := s.addOrdered(old.Target, -1); left > 0 && !old.Blocked {
			s.unblockAfter(old)
		}
	}
}

// addOrdered adds delta to the target's number of pending ordered messages, and returns the sum.
func (s *session) addOrdered(target store.EntityID, delta int) (n int) {
	key := newKey(tableOrdered, target.Kind, target.Key)
	if it, ok := s.view.Get(key); ok {
		n = mustDecode(it, number[int])
	}
	if n += delta; n == 0 {
		s.DB.Delete(key)
	} else {
		s.DB.Put(kv.Item{Key: key, Value: encode(nil, &n, number[int])})
	}
	return n
}

// unblockAfter makes the successor of a target's first ordered message deliverable.
func (s *session) unblockAfter(first *store.Message) {
	var successor *store.Message
	for successor = range s.indexed(targetPrefix(first.Target, classOrdered), first.Seq) {
		break
	}
	unblocked := *successor
	unblocked.Blocked = false
	s.replace(successor, &unblocked, 0)
}

// after returns the time d from now, with the precision of the store.
func (s *session) after(d time.Duration) time.Time { return s.now.Add(d).Truncate(time.Microsecond) }

// send stores a new message, and reports false if it skips it instead.
func (s *session) send(m store.Message) bool {
	old := s.message(m.ID)
	if old != nil && (old.Timer == "" || m.Timer == "" || !s.hasTarget(old, m.Target)) {
		return false
	}
	if m.Due.IsZero() {
		m.Due = s.after(m.Delay)
	}
	s.Seq++
	m.Delay, m.Seq, m.Created, m.Status, m.NextAttempt = 0, s.Seq, s.now, store.Pending, m.Due
	s.replace(old, &m, 0)
	return true
}

// update applies u, whose precondition holds.
func (s *session) update(u *store.Update) {
	old, at := s.message(u.ID), s.after(u.Delay)
	m, expires := *old, int64(0)
	m.Status, m.Progress = u.To, u.Progress
	switch {
	case u.To == store.Done && !at.After(s.now):
		s.replace(old, nil, 0)
		return
	case u.To == store.Done:
		expires = at.UnixMicro()
	case u.To == store.Pending && u.From == store.Dead:
		s.Seq++
		m.Seq, m.Due, m.NextAttempt, m.Attempts = s.Seq, at, at, 0
	case u.To == store.Pending:
		m.NextAttempt = at
	}
	s.replace(old, &m, expires)
}

func (s *session) removeTimers(target store.EntityID) {
	for _, m := range slices.Collect(s.indexed(targetPrefix(target, classTimer), 0)) {
		s.replace(m, nil, 0)
	}
}

// deliverable returns up to limit deliverable messages, and the NextAttempt of the one after them.
func (s *session) deliverable(limit int) (messages []*store.Message, next time.Time) {
	size := 0
	for it := range s.view.Scan(tableReady, s.readyFrom) {
		if len(messages) == 0 {
			s.readyFrom = it.Key
		}
		if at := nextAttemptOf(it.Key); len(messages) >= limit || size >= replyBytes || at.After(s.now) {
			return messages, at
		}
		m := s.message(string(it.Value))
		messages, size = append(messages, m), size+len(m.Body)+len(m.Header)+len(m.Reply)
	}
	return messages, time.Time{}
}

func (s *session) claim(limit int, lease time.Duration) (claimed []store.Message, next time.Time) {
	messages, next := s.deliverable(limit)
	for _, old := range messages {
		m := *old
		m.Attempts++
		claimed = append(claimed, m) // with the earlier Claimed and NextAttempt
		m.Claimed, m.NextAttempt = true, s.after(lease)
		s.replace(old, &m, 0)
	}
	return claimed, next
}

// list returns a page of messages. It merges up to q.Limit matches from each relevant index.
func (s *session) list(q store.MessageQuery) (page []store.Message) {
	prefixes := []string{statusPrefix(store.Pending), statusPrefix(store.Done), statusPrefix(store.Dead)}
	switch {
	case q.Target != nil && q.Timers:
		prefixes = []string{targetPrefix(*q.Target, classTimer)}
	case q.Target != nil:
		prefixes = nil
		for class, status := range map[string]store.Status{
			classTimer: q.Status, classOrdered: store.Pending, classPending: store.Pending, classDone: store.Done, classDead: store.Dead,
		} {
			if q.Status == 0 || q.Status == status {
				prefixes = append(prefixes, targetPrefix(*q.Target, class))
			}
		}
	case q.Status != 0:
		prefixes = []string{statusPrefix(q.Status)}
	}
	for _, prefix := range prefixes {
		left := q.Limit
		for m := range s.indexed(prefix, q.After) {
			if q.Status != 0 && m.Status != q.Status || q.Timers && m.Timer == "" {
				continue
			}
			m.Body, m.Reply = nil, nil
			page = append(page, *m)
			if left--; left <= 0 {
				break
			}
		}
	}
	slices.SortFunc(page, func(a, b store.Message) int { return cmp.Compare(a.Seq, b.Seq) })
	return page[:min(len(page), max(q.Limit, 0))]
}

// backlog sets the counts of r.
func (s *session) backlog(r *Reply) {
	for it := range s.view.Scan(tableReady, s.readyFrom) {
		at := nextAttemptOf(it.Key)
		if r.Due == store.MaxBacklog || at.After(s.now) {
			break
		}
		if r.Due++; r.Due == 1 {
			r.Earliest = at
		}
	}
	for range s.view.Scan(tableReady, tableReady+sortable(uint64(s.now.UnixMicro()+1))) {
		if r.Scheduled++; r.Scheduled == store.MaxBacklog {
			break
		}
	}
	for it := range s.view.Scan(tableOrdered, "") { // all but the first of a target are blocked
		if r.Blocked = min(r.Blocked+mustDecode(it, number[int])-1, store.MaxBacklog); r.Blocked == store.MaxBacklog {
			break
		}
	}
	for range s.view.Scan(statusPrefix(store.Dead), "") {
		if r.Dead++; r.Dead == store.MaxBacklog {
			break
		}
	}
}
