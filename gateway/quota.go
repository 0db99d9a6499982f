package gateway

import (
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// userOwnerPrefix marks the owners that are end users, to whom quota.perUser applies.
	userOwnerPrefix = "user "
	// One owner may hold up to shareOfFree times what is still free. So it gets at most three quarters of
	// a quota, and the next owner three quarters of the rest.
	shareOfFree = 3
)

// quota shares a limited resource among the credentials. It is safe for concurrent use.
//
// Invariant: used is at most limit. held has no zero values, and omits the owner "", which is the only one
// if the gateway requires no credentials.
type quota struct {
	what    string // for errors
	limit   int64
	perUser int64
	stats   *stats
	used    atomic.Int64

	mu   sync.Mutex
	held map[string]int64
}

// acquire takes n units for an owner, who must release them.
func (q *quota) acquire(owner string, n int64) error {
	used := q.used.Add(n)
	if used > q.limit {
		q.used.Add(-n)
		return retryLater(http.StatusServiceUnavailable, "this gateway has as many "+q.what+" as it may; try again")
	} else if owner == "" {
		return nil
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	held, user := q.held[owner], strings.HasPrefix(owner, userOwnerPrefix)
	if user && held+n > q.perUser || held > 0 && held+n > shareOfFree*(q.limit-used) {
		if user {
			q.stats.usersLimited.Add(1)
		}
		q.used.Add(-n)
		return retryLater(http.StatusTooManyRequests, "this credential has as many "+q.what+" as it may; try again")
	}
	if q.held == nil {
		q.held = make(map[string]int64)
	}
	q.held[owner] += n
	return nil
}

func retryLater(status int, text string) error {
	return &httpError{status: status, retryAfter: time.Second, text: text}
}

func (q *quota) release(owner string, n int64) {
	if q.used.Add(-n); owner != "" && n > 0 {
		q.mu.Lock()
		defer q.mu.Unlock()
		if q.held[owner] -= n; q.held[owner] == 0 {
			delete(q.held, owner)
		}
	}
}

// addCount changes the count of a key, and returns the result. Counts of zero are deleted.
func addCount[K comparable](counts map[K]int, key K, delta int) int {
	n := counts[key] + delta
	if counts[key] = n; n == 0 {
		delete(counts, key)
	}
	return n
}

// socketPool counts sockets in the node's connlimit.Budget, which then evicts idle connections for them.
type socketPool struct{ *quota }

func (p socketPool) Len() int      { return int(p.used.Load()) }
func (socketPool) EvictIdle() bool { return false }

// reserve is acquire for c, with a function that undoes it. Call release once.
func (q *quota) reserve(c *principal, n int64) (release func(), err error) {
	owner := c.owner
	if n == 0 {
		return func() {}, nil
	} else if err := q.acquire(owner, n); err != nil {
		return nil, err
	}
	return func() { q.release(owner, n) }, nil
}

// acquireStream takes a slot of Limits.MaxStreams for the sender of r.
func (g *Gateway) acquireStream(r *http.Request) (func(), error) {
	c := principalOf(r)
	release, err := g.streams.reserve(c, 1)
	if err != nil {
		return nil, err
	} else if err := g.files.acquire(c.owner, 1); err != nil {
		release()
		return nil, err
	}
	return func() { g.files.release(c.owner, 1); release() }, nil
}

// ownedConn is a connection on which an owner has requests in flight.
type ownedConn struct {
	owner string
	conn  any
}

// acquireConn charges the connection of r to an owner, because Limits.MaxConns evicts only idle ones.
func (g *Gateway) acquireConn(r *http.Request, rt *route, owner string) (release func(), err error) {
	key := ownedConn{owner, r.Context().Value(connKey{})}
	if owner == "" || key.conn == nil || rt.upgrades && r.ProtoMajor == 1 && isWebSocket(r) {
		return func() {}, nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if addCount(g.requests, key, 1) == 1 {
		if err := g.conns.acquire(owner, 1); err != nil {
			addCount(g.requests, key, -1)
			return nil, err
		}
	}
	return func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		if addCount(g.requests, key, -1) == 0 {
			g.conns.release(owner, 1)
		}
	}, nil
}

func isWebSocket(r *http.Request) bool {
	return strings.EqualFold(r.Header.Get("Upgrade"), "websocket")
}
