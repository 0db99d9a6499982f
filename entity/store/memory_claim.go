package store

import (
	"math"
	"time"

	"github.com/meshnode/meshnode/entity/store/internal/turns"
)

// memoryQueue is a position among the ready messages of one kind. It implements turns.Queue.
type memoryQueue struct {
	table *messageTable
	kind  string
	head  *storedMessage // nil at the end
	taken *[]*storedMessage
}

func (q *memoryQueue) Kind() string { return q.kind }

func (q *memoryQueue) Head() (time.Time, bool) {
	if q.head == nil {
		return time.Time{}, false
	}
	return q.head.NextAttempt, true
}

func (q *memoryQueue) Take() int {
	m := q.head
	*q.taken = append(*q.taken, m)
	q.head = q.table.firstReady(q.kind, m.NextAttempt, m.Seq+1)
	if q.head != nil && q.head.Target.Kind != q.kind {
		q.head = nil
	}
	return m.Size()
}

// readyKey returns a position in messageTable.ready.
func readyKey(kind string, at time.Time, seq uint64) *storedMessage {
	return &storedMessage{Message: Message{Target: EntityID{Kind: kind}, NextAttempt: at, Seq: seq}}
}

// firstReady returns the first ready message from a position on, or nil. It may be of a later kind.
func (t *messageTable) firstReady(kind string, at time.Time, seq uint64) (first *storedMessage) {
	t.ready.AscendGreaterOrEqual(readyKey(kind, at, seq), func(m *storedMessage) bool {
		first = m
		return false
	})
	return first
}

// seekKind returns the earliest ready message of the first kind whose name is at least from, or nil.
func (t *messageTable) seekKind(from string) *storedMessage {
	return t.firstReady(from, time.UnixMicro(math.MinInt64), 0)
}

func (t *messageTable) claim(r *ClaimRequest, now time.Time) Claims {
	var taken []*storedMessage
	queues := turns.Cycle(r.Cursor, func(from string) turns.Queue {
		head := t.seekKind(from)
		if head == nil {
			return nil
		}
		return &memoryQueue{table: t, kind: head.Target.Kind, head: head, taken: &taken}
	})
	claims := Claims{Now: now}
	claims.Next, claims.Cursor = turns.Claim{
		Limit: r.Limit, MaxBytes: r.MaxBytes, MaxKinds: MaxKinds, KindLimit: r.KindLimit, Cursor: r.Cursor, Now: now,
	}.Run(queues)

	for _, m := range taken {
		t.remove(m)
		m.Attempts++
		claims.Messages = append(claims.Messages, cloneMessage(m.Message))
		m.Claimed = true
		m.NextAttempt = storedTime(now.Add(r.Lease))
		t.insert(m)
	}
	return claims
}

// countReady counts the ready messages of a kind with a NextAttempt from one time up to another, inclusively.
func (t *messageTable) countReady(kind string, from, to time.Time, limit int) (n int) {
	t.ready.AscendRange(readyKey(kind, from, 0), readyKey(kind, to, math.MaxUint64), func(*storedMessage) bool {
		n++
		return n < limit
	})
	return min(n, limit)
}

func (t *messageTable) backlog(now time.Time) Backlog {
	b := Backlog{Blocked: min(t.blocked, MaxBacklog), Dead: min(t.dead.Len(), MaxBacklog), Now: now}
	from := ""
	for range MaxKinds {
		head := t.seekKind(from)
		if head == nil {
			break
		}
		kind := head.Target.Kind
		if !head.NextAttempt.After(now) {
			b.Kinds = append(b.Kinds, KindBacklog{Kind: kind, Oldest: head.NextAttempt})
		}
		b.Scheduled += t.countReady(kind, now.Add(time.Microsecond), time.UnixMicro(math.MaxInt64), MaxScheduled-b.Scheduled)
		from = turns.After(kind)
	}
	b.CountDue(func(k KindBacklog, limit int) int { return t.countReady(k.Kind, k.Oldest, now, limit) })
	return b
}
