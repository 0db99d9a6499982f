package quota

import (
	"net"
	"sync"
)

// Conns charges owners for the connections on which they have requests in flight, because the server evicts
// only idle connections. It is safe for concurrent use.
//
// Invariant: requests has no zero values, and each of its entries holds one unit of pool.
type Conns struct {
	pool *Pool

	mu       sync.Mutex
	requests map[ownedConn]int
}

type ownedConn struct {
	owner Owner
	conn  net.Conn
}

func newConns(pool *Pool) *Conns { return &Conns{pool: pool, requests: map[ownedConn]int{}} }

// Begin counts a request on conn. End must follow if it succeeds.
func (c *Conns) Begin(owner Owner, conn net.Conn) error {
	key := ownedConn{owner, conn}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests[key] == 0 {
		if err := c.pool.Acquire(owner, 1); err != nil {
			return err
		}
	}
	c.requests[key]++
	return nil
}

func (c *Conns) End(owner Owner, conn net.Conn) {
	key := ownedConn{owner, conn}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.requests[key]--
	if c.requests[key] == 0 {
		delete(c.requests, key)
		c.pool.Release(owner, 1)
	}
}
