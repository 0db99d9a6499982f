package state

import (
	"encoding/binary"
	"strings"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/internal/turns"
)

// A message is ready if it is pending and not blocked.
//
// Invariant: a ready message has one key, in tableReady or in tableOldReady. Only entries of format 2 and lower
// add to the latter, and each claim of format 3 moves some of its keys to the former.

const (
	// readySuffixSize is the size of the next attempt and the Seq, with which a key of both tables ends.
	readySuffixSize = 16
	// convertKeys is the number of keys that one claim moves out of tableOldReady.
	convertKeys = 2000
	// maxReadyFrom bounds the entries of Machine.readyFrom.
	maxReadyFrom = 4 * store.MaxKinds
)

// readyPrefix returns the prefix of a kind's keys in tableReady. The prefixes sort like the kinds.
func readyPrefix(kind string) string {
	return tableReady + strings.ReplaceAll(kind, nul, escapedNul) + endOfValue
}

// readyKind returns the kind in a key of tableReady.
func readyKind(key string) string {
	escaped := key[len(tableReady) : len(key)-readySuffixSize-len(endOfValue)]
	return strings.ReplaceAll(escaped, escapedNul, nul)
}

func sortableTime(t time.Time) string { return sortable(uint64(max(t.UnixMicro(), 0))) }

func readySuffix(m *store.Message) string { return sortableTime(m.NextAttempt) + sortable(m.Seq) }

// nextAttemptOf returns the time in the key of a ready message.
func nextAttemptOf(key string) time.Time {
	return timeOf(int64(binary.BigEndian.Uint64([]byte(key[len(key)-readySuffixSize:]))))
}

func isReady(m *store.Message) bool { return m != nil && m.Status == store.Pending && !m.Blocked }

// replaceReadyKey replaces the key that old has as a ready message with that of next. Either may be nil.
func (s *session) replaceReadyKey(old, next *store.Message) {
	if isReady(old) {
		s.DB.Delete(s.storedReadyKey(old))
	}
	switch {
	case !isReady(next):
	case s.Format < formatKinds:
		s.DB.Put(kv.Item{Key: tableOldReady + readySuffix(next), Value: []byte(next.ID)})
	default:
		s.putReady(next)
	}
}

func (s *session) storedReadyKey(m *store.Message) string {
	if !s.converted {
		key := tableOldReady + readySuffix(m)
		if _, ok := s.view.Get(key); ok {
			return key
		}
	}
	return readyPrefix(m.Target.Kind) + readySuffix(m)
}

func (s *session) putReady(m *store.Message) {
	key := readyPrefix(m.Target.Kind) + readySuffix(m)
	s.DB.Put(kv.Item{Key: key, Value: []byte(m.ID)})
	if from, ok := s.readyFrom[m.Target.Kind]; ok && key < from {
		s.readyFrom[m.Target.Kind] = key
	}
}

// firstOldReady returns the first item of tableOldReady. Its key is empty if there is none.
func (s *session) firstOldReady() kv.Item {
	if s.converted {
		return kv.Item{}
	}
	it := s.first(tableOldReady, "")
	s.converted = it.Key == "" && s.Format >= formatKinds
	return it
}

// convertReady moves the earliest keys of tableOldReady to tableReady.
func (s *session) convertReady() {
	it := s.firstOldReady()
	for n := 0; n < convertKeys && it.Key != ""; n++ {
		s.DB.Delete(it.Key)
		s.putReady(s.message(string(it.Value)))
		it = s.first(tableOldReady, it.Key)
	}
}

// seekKind returns the first kind with a ready message whose name is at least from, and its earliest item. The
// item's key is empty if there is none.
func (s *session) seekKind(from string) (kind string, head kv.Item) {
	for {
		// The name comes from any key, so that the search for the first message can begin behind the tombstones.
		key := s.view.Seek(tableReady, readyPrefix(from))
		if key == "" {
			return "", kv.Item{}
		}
		kind = readyKind(key)
		prefix := readyPrefix(kind)
		head = s.first(prefix, s.readyFrom[kind])

		if s.readyFrom == nil || len(s.readyFrom) >= maxReadyFrom {
			s.readyFrom = map[string]string{}
		}
		if head.Key != "" {
			s.readyFrom[kind] = head.Key
			return kind, head
		}
		s.readyFrom[kind] = kv.PrefixEnd(prefix)
		from = turns.After(kind)
	}
}

// readyQueue is a position among the ready messages of one kind. It implements turns.Queue.
type readyQueue struct {
	session *session
	kind    string
	head    kv.Item // its key is empty at the end
	taken   *[]*store.Message
}

func (q *readyQueue) Kind() string { return q.kind }

func (q *readyQueue) Head() (time.Time, bool) {
	if q.head.Key == "" {
		return time.Time{}, false
	}
	return nextAttemptOf(q.head.Key), true
}

func (q *readyQueue) Take() int {
	m := q.session.message(string(q.head.Value))
	*q.taken = append(*q.taken, m)
	prefix := q.head.Key[:len(q.head.Key)-readySuffixSize]
	q.head = q.session.first(prefix, q.head.Key+"\x00")
	return m.Size()
}

// selectClaims returns the messages that r would claim, and the Next and Cursor of its result.
func (s *session) selectClaims(r *store.ClaimRequest) (taken []*store.Message, next time.Time, cursor string) {
	queues := turns.Cycle(r.Cursor, func(from string) turns.Queue {
		kind, head := s.seekKind(from)
		if head.Key == "" {
			return nil
		}
		return &readyQueue{session: s, kind: kind, head: head, taken: &taken}
	})
	claim := turns.Claim{
		Limit: r.Limit, MaxBytes: replyBytes, MaxKinds: claimKinds, KindLimit: r.KindLimit, Cursor: r.Cursor, Now: s.now,
	}
	if r.MaxBytes > 0 {
		claim.MaxBytes = min(r.MaxBytes, replyBytes)
	}
	next, cursor = claim.Run(queues)
	if s.firstOldReady().Key != "" {
		next = s.now // The caller's next claim continues the conversion.
	}
	return taken, next, cursor
}

// claimKinds is store.MaxKinds as of format 3. The effect of a log entry depends on it.
const claimKinds = 256

// claimWrites reports whether a claim would change anything.
func (s *session) claimWrites(r store.ClaimRequest) bool {
	r.Limit = min(r.Limit, 1)
	taken, _, _ := s.selectClaims(&r)
	return len(taken) > 0 || s.firstOldReady().Key != ""
}

// claim sets the results of a claim in reply. Unless write is set, it returns no messages.
func (s *session) claim(r *store.ClaimRequest, write bool, reply *Reply) {
	if write {
		s.convertReady()
	} else {
		r.Limit = 0
	}
	var taken []*store.Message
	taken, reply.Earliest, reply.Cursor = s.selectClaims(r)
	reply.Messages = s.lease(taken, r.Lease)
}

// replayClaim applies a claim of format 2 or lower, which took the earliest messages of all kinds.
func (s *session) replayClaim(r *store.ClaimRequest) {
	var taken []*store.Message
	size := 0
	for it := range s.view.Scan(tableOldReady, "") {
		full := len(taken) >= r.Limit || size >= replyBytes
		if full || nextAttemptOf(it.Key).After(s.now) {
			break
		}
		m := s.message(string(it.Value))
		taken = append(taken, m)
		size += m.Size()
	}
	s.lease(taken, r.Lease)
}

// lease marks messages as claimed, and returns them as the caller of Claim gets them.
func (s *session) lease(messages []*store.Message, d time.Duration) (claimed []store.Message) {
	for _, old := range messages {
		m := *old
		m.Attempts++
		claimed = append(claimed, m) // The caller gets the earlier Claimed and NextAttempt.

		m.Claimed = true
		m.NextAttempt = s.after(d)
		s.replace(old, &m, 0)
	}
	return claimed
}
