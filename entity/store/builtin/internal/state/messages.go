package state

import (
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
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

// The positions in the result of indexKeys.
const (
	statusKey = iota // in tableStatus
	targetKey        // in tableTargets
	indexKeyCount
)

// indexKeys returns the keys of m in the tables that index all messages. They are empty if m is nil.
func indexKeys(m *store.Message) (keys [indexKeyCount]string) {
	if m == nil {
		return keys
	}
	seq := sortable(m.Seq)
	keys[statusKey] = statusPrefix(m.Status) + seq
	keys[targetKey] = targetPrefix(m.Target, classOf(m)) + seq
	return keys
}

// message returns the message with an id, or nil.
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
	wasOrdered := classOf(old) == classOrdered
	isOrdered := classOf(next) == classOrdered
	switch {
	case isOrdered && !wasOrdered:
		// It has the greatest Seq, so all other ordered messages of its target precede it.
		next.Blocked = s.addOrdered(next.Target, +1) > 1
	case !isOrdered && next != nil:
		next.Blocked = false
	}

	s.replaceIndexKeys(old, next, expires)
	s.replaceReadyKey(old, next)
	if next == nil {
		s.DB.Delete(tableMessages + old.ID)
	} else {
		const otherFieldsBytes = 192
		buf := make([]byte, 0, otherFieldsBytes+len(next.Body)+len(next.Header)+len(next.Reply))
		s.DB.Put(kv.Item{Key: tableMessages + next.ID, Value: encode(buf, next, (*coder).message), Expires: expires})
	}

	if wasOrdered && !isOrdered {
		remaining := s.addOrdered(old.Target, -1)
		wasFirst := !old.Blocked
		if wasFirst && remaining > 0 {
			s.unblockAfter(old)
		}
	}
}

// replaceIndexKeys writes the index keys in which next differs from old. If next expires, its keys must too, so it
// then writes all of them.
func (s *session) replaceIndexKeys(old, next *store.Message, expires int64) {
	oldKeys := indexKeys(old)
	keys := indexKeys(next)
	for i, key := range keys {
		changed := key != oldKeys[i]
		if oldKeys[i] != "" && changed {
			s.DB.Delete(oldKeys[i])
		}
		if key != "" && (changed || expires != 0) {
			s.DB.Put(kv.Item{Key: key, Value: []byte(next.ID), Expires: expires})
		}
	}
}

// addOrdered adds delta to the target's number of pending ordered messages, and returns the sum.
func (s *session) addOrdered(target store.EntityID, delta int) (n int) {
	key := newKey(tableOrdered, target.Kind, target.Key)
	if it, ok := s.view.Get(key); ok {
		n = mustDecode(it, number[int])
	}
	s.Blocked -= max(n-1, 0)
	n += delta
	s.Blocked += max(n-1, 0)
	if n == 0 {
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
	if old != nil {
		replacesTimer := old.Timer != "" && m.Timer != "" && s.hasTarget(old, m.Target)
		if !replacesTimer {
			return false
		}
	}
	if m.Due.IsZero() {
		m.Due = s.after(m.Delay)
	}
	if s.Seq == 0 {
		s.Counted = true // This is the store's first message.
	}
	s.Seq++
	m.Seq = s.Seq
	m.Delay = 0
	m.Created = s.now
	m.Status = store.Pending
	m.NextAttempt = m.Due
	s.replace(old, &m, 0)
	return true
}

// update applies u, whose precondition holds.
func (s *session) update(u *store.Update) {
	old := s.message(u.ID)
	m := *old
	m.Status = u.To
	m.Progress = u.Progress
	if u.From == store.Done {
		m.Body = nil
	}
	if u.Unattempted {
		m.Attempts = max(m.Attempts-1, 0)
	}

	at := s.after(u.Delay)
	var expires int64
	switch {
	case u.To == store.Done && !at.After(s.now):
		s.replace(old, nil, 0)
		return
	case u.To == store.Done:
		expires = at.UnixMicro()
	case u.To == store.Pending && u.From == store.Dead:
		s.Seq++
		m.Seq = s.Seq
		m.Due = at
		m.NextAttempt = at
		m.Attempts = 0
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

// prefixesOf returns the prefixes of the index keys among which q finds its messages.
func prefixesOf(q *store.MessageQuery) (prefixes []string) {
	selects := func(status store.Status) bool { return q.Status == 0 || q.Status == status }
	if q.Target == nil {
		for status := store.Pending; status <= store.Dead; status++ {
			if selects(status) {
				prefixes = append(prefixes, statusPrefix(status))
			}
		}
		return prefixes
	}

	classes := []string{classTimer} // A timer may have any status.
	if !q.Timers {
		if selects(store.Pending) {
			classes = append(classes, classOrdered, classPending)
		}
		if selects(store.Done) {
			classes = append(classes, classDone)
		}
		if selects(store.Dead) {
			classes = append(classes, classDead)
		}
	}
	for _, class := range classes {
		prefixes = append(prefixes, targetPrefix(*q.Target, class))
	}
	return prefixes
}

// list returns a page of messages. It merges up to q.Limit matches from each relevant index.
func (s *session) list(q store.MessageQuery) (page []store.Message) {
	for _, prefix := range prefixesOf(&q) {
		left := q.Limit
		for m := range s.indexed(prefix, q.After) {
			statusMatches := q.Status == 0 || m.Status == q.Status
			timerMatches := !q.Timers || m.Timer != ""
			if !statusMatches || !timerMatches {
				continue
			}

			m.Body = nil
			m.Reply = nil
			page = append(page, *m)
			left--
			if left <= 0 {
				break
			}
		}
	}
	slices.SortFunc(page, func(a, b store.Message) int { return cmp.Compare(a.Seq, b.Seq) })
	return page[:min(len(page), max(q.Limit, 0))]
}
