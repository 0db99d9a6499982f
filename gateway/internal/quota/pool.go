package quota

import (
	"net/http"
	"sync"
	"sync/atomic"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/internal/observability/metrics"
)

// One owner may hold up to shareOfFree times what is still free. So it gets at most three quarters of
// a pool, and the next owner three quarters of the rest.
const shareOfFree = 3

// exceedsShare reports whether n more units are too many for a holder. free excludes these units.
func exceedsShare(held, n, free int64) bool { return held > 0 && held+n > shareOfFree*free }

// Pool shares one limited resource among its owners. It is safe for concurrent use.
//
// Invariant: the units acquired are at most limit.Total. held has no zero values, and omits Anyone.
type Pool struct {
	what         string // for errors
	limit        Limit
	usersLimited *metrics.Counter
	used         atomic.Int64

	mu   sync.Mutex
	held map[Owner]int64
}

func newPool(what string, limit Limit, usersLimited *metrics.Counter) *Pool {
	return &Pool{what: what, limit: limit, usersLimited: usersLimited, held: map[Owner]int64{}}
}

// Used returns the number of units that are in use.
func (p *Pool) Used() int64 { return p.used.Load() }

// available returns how many more units are within an owner's share. It ignores the limit per user.
func (p *Pool) available(owner Owner) int64 {
	free := p.limit.Total - p.used.Load()
	if owner.Type != Credential {
		return free
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return (shareOfFree*free - p.held[owner]) / (shareOfFree + 1) // each unit that it takes is one less free
}

// Acquire takes n units for an owner, who must release them.
func (p *Pool) Acquire(owner Owner, n int64) error {
	if n == 0 {
		return nil
	}
	free := p.limit.Total - p.used.Add(n)
	if free < 0 {
		p.used.Add(-n)
		return problem.RetryLater(http.StatusServiceUnavailable, "this gateway has as many "+p.what+" as it may; try again")
	}
	if owner.Type == Anyone || p.charge(owner, n, free) {
		return nil
	}
	p.used.Add(-n)
	if owner.Type == User {
		p.usersLimited.Add(1)
	}
	return problem.RetryLater(http.StatusTooManyRequests, "this credential has as many "+p.what+" as it may; try again")
}

// charge adds n units to what owner holds, unless that would exceed its share. free excludes these units.
func (p *Pool) charge(owner Owner, n, free int64) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	held := p.held[owner]
	overUserLimit := owner.Type == User && held+n > p.limit.PerUser
	if overUserLimit || exceedsShare(held, n, free) {
		return false
	}
	p.held[owner] = held + n
	return true
}

// Release returns n units that owner has acquired.
func (p *Pool) Release(owner Owner, n int64) {
	p.used.Add(-n)
	if owner.Type == Anyone || n == 0 {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held[owner] -= n
	if p.held[owner] == 0 {
		delete(p.held, owner)
	}
}

// Reserve is Acquire with a function that undoes it. Call release once.
func (p *Pool) Reserve(owner Owner, n int64) (release func(), err error) {
	if err := p.Acquire(owner, n); err != nil {
		return nil, err
	}
	return func() { p.Release(owner, n) }, nil
}
