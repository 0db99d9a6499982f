package storeclient

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

const (
	// A kind may have as many bytes in flight as the store commits within shareLatency, within these bounds.
	shareLatency      = 500 * time.Millisecond
	minShareBytes     = 256 << 10
	initialShareBytes = 1 << 20
	// txnBytes is what a transaction costs beside its Size.
	txnBytes = 256
	// minBacklog is how long transactions must have been waiting before their wait is predicted.
	minBacklog = 250 * time.Millisecond
)

// shares keeps one kind from filling the way to the store. Its excess waits here, where it delays no other kind.
//
// Invariant: a kind's transactions wait only while it has others in flight. They are sent in their order.
type shares struct {
	waiting atomic.Int64 // in all kinds

	mu    sync.Mutex
	kinds map[shareKey]*share
}

// shareKey gives a kind's large transactions their own share, because a single one can fill it.
type shareKey struct {
	kind  string
	large bool
}

type share struct {
	limit, inFlight int     // bytes
	rate            float64 // bytes per second, at the latest commit that filled half of the limit; 0 before that
	waiting         []*preparedJob
	waitingBytes    int
	waitingSince    time.Time
}

// grant is one transaction's part of a share.
type grant struct {
	shareKey
	bytes  int
	ahead  int // the bytes in flight once it had its own; 0 until then
	sentAt time.Time
}

// kindOf returns the kind on whose behalf a transaction is made, or "" for the bookkeeping of messages.
func kindOf(txn *store.Txn) string {
	switch {
	case len(txn.Changes) > 0:
		return txn.Changes[0].Entity.Kind
	case len(txn.Send) > 0:
		return txn.Send[0].Target.Kind
	}
	return ""
}

// acquire reports whether a transaction may be sent. If not, a later release returns its job, with the grant.
func (s *shares) acquire(job Job, txn *store.Txn, size int, large bool, now time.Time) (_ grant, ok bool) {
	g := grant{shareKey: shareKey{kindOf(txn), large}, bytes: size + txnBytes}
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.kinds[g.shareKey]
	if k == nil {
		k = &share{limit: initialShareBytes}
		s.kinds[g.shareKey] = k
	}
	if len(k.waiting) == 0 {
		if k.admit(&g, now) {
			return g, true
		}
		k.waitingSince = now
	}
	waiter := prepared(job, txn)
	waiter.grant = g
	k.waiting = append(k.waiting, waiter)
	k.waitingBytes += g.bytes
	s.waiting.Add(1)
	return grant{}, false
}

func (k *share) admit(g *grant, now time.Time) bool {
	if k.inFlight >= k.limit {
		return false
	}
	k.inFlight += g.bytes
	g.ahead = k.inFlight
	g.sentAt = now
	return true
}

// release ends grants, and returns the jobs that may be sent instead. measured means that they have used the store.
func (s *shares) release(grants []grant, measured bool) (admitted []*preparedJob) {
	now := time.Now()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, g := range grants {
		k := s.kinds[g.shareKey]
		k.inFlight -= g.bytes
		if measured && 2*g.ahead >= k.limit {
			k.rate = float64(g.ahead) / max(now.Sub(g.sentAt), time.Millisecond).Seconds()
			k.limit = max(int(min(k.rate*shareLatency.Seconds(), 2*float64(g.ahead))), minShareBytes)
		}
		for len(k.waiting) > 0 && k.admit(&k.waiting[0].grant, now) {
			admitted = append(admitted, k.waiting[0])
			k.waitingBytes -= k.waiting[0].grant.bytes
			k.waiting[0] = nil
			k.waiting = k.waiting[1:]
			s.waiting.Add(-1)
		}
		if k.inFlight == 0 && len(s.kinds) > maxIdleShares {
			delete(s.kinds, g.shareKey)
		}
	}
	return admitted
}

// maxIdleShares bounds the kinds that are remembered, because senders of messages choose their names.
const maxIdleShares = 1024

// CommitWait predicts how long a new transaction of a kind would wait for its share. It is 0 unless that queue has lasted.
func (c *Client) CommitWait(kind string) (wait time.Duration) {
	s := &c.shares
	if s.waiting.Load() == 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, large := range []bool{false, true} {
		if k := s.kinds[shareKey{kind, large}]; k != nil && k.rate > 0 && time.Since(k.waitingSince) >= minBacklog {
			wait = max(wait, time.Duration(float64(k.waitingBytes)/k.rate*float64(time.Second)))
		}
	}
	return wait
}

func (c *Client) releaseShares(measured bool, grants ...grant) {
	for _, job := range c.shares.release(grants, measured) {
		if job.grant.large {
			c.largeCommits.add(job)
		} else {
			c.commits.add(job)
		}
	}
}
