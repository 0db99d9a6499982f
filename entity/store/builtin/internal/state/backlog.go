package state

import (
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/internal/turns"
)

// backlog returns all fields of the backlog but Now.
func (s *session) backlog() (b store.Backlog) {
	afterNow := sortableTime(s.now.Add(time.Microsecond))
	countScheduled := func(prefix string) {
		b.Scheduled += s.count(prefix+afterNow, kv.PrefixEnd(prefix), store.MaxScheduled-b.Scheduled)
	}

	from := ""
	for range store.MaxKinds {
		kind, head := s.seekKind(from)
		if head.Key == "" {
			break
		}
		if at := nextAttemptOf(head.Key); !at.After(s.now) {
			b.Kinds = append(b.Kinds, store.KindBacklog{Kind: kind, Oldest: at})
		}
		countScheduled(readyPrefix(kind))
		from = turns.After(kind)
	}
	b.CountDue(func(k store.KindBacklog, limit int) int {
		prefix := readyPrefix(k.Kind)
		return s.count(prefix+sortableTime(k.Oldest), prefix+afterNow, limit)
	})

	// Until claims have converted them, the keys of format 2 count only in the totals.
	if head := s.firstOldReady(); head.Key != "" {
		at := nextAttemptOf(head.Key)
		if !at.After(s.now) && (b.Due == 0 || at.Before(b.Oldest)) {
			b.Oldest = at
		}
		b.Due += s.count(head.Key, tableOldReady+afterNow, store.MaxBacklog-b.Due)
		countScheduled(tableOldReady)
	}

	dead := statusPrefix(store.Dead)
	b.Dead = s.count(dead, kv.PrefixEnd(dead), store.MaxBacklog)
	b.Blocked = s.countBlocked()
	return b
}

// countBlocked scans only once, and only in a store that release 0.2 has written. All but the first ordered message
// of a target are blocked.
func (s *session) countBlocked() int {
	if !s.Counted {
		s.Blocked = 0
		for it := range s.view.Scan(tableOrdered, "") {
			s.Blocked += mustDecode(it, number[int]) - 1
		}
		s.Counted = true
	}
	return min(s.Blocked, store.MaxBacklog)
}

// count counts the items from one key up to, but not including, another. It stops at limit.
func (s *session) count(from, to string, limit int) (n int) {
	for range s.view.Range(from, to, false) {
		if n == limit {
			break
		}
		n++
	}
	return n
}
