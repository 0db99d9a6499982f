package lookup

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

// ErrPending is the error of a seed until its first lookup has ended. It says nothing about the seed's addresses.
var ErrPending = errors.New("the name server has not answered yet")

// Answer is what a Resolver knows about a seed. It may have both addresses and an error, because each host in SRV records
// has a lookup of its own.
type Answer struct {
	Seed  member.Seed
	Addrs []netip.AddrPort // of the last lookup that has ended, and those that the next one has found so far; do not modify them
	Err   error            // of the last lookup that has ended
	Began time.Time        // of the latest lookup

	isRunning bool // the latest lookup has not ended
}

// IsPending reports whether the first lookup of any seed is still under way.
func IsPending(answers []Answer) bool {
	return slices.ContainsFunc(answers, func(a Answer) bool { return errors.Is(a.Err, ErrPending) })
}

// Resolver keeps the answers for a list of seeds. One goroutine at a time may call its methods.
//
// Invariant: each seed has at most one lookup under way.
type Resolver struct {
	network transport.Network
	grace   time.Duration
	onLate  func()

	ctx      context.Context
	cancel   context.CancelFunc
	tasks    sync.WaitGroup
	progress chan struct{} // signaled whenever an entry changes

	mu      sync.Mutex
	entries []*Answer // in the order of the seeds
}

// New returns a Resolver whose Refresh waits for a lookup until grace has passed. If a slower lookup finds a new address, or
// is the first of its seed to end, the Resolver calls onLate, which must not block and may be nil. The caller must call Close.
func New(network transport.Network, grace time.Duration, onLate func()) *Resolver {
	r := &Resolver{network: network, grace: grace, onLate: onLate, progress: make(chan struct{}, 1)}
	r.ctx, r.cancel = context.WithCancel(context.Background())
	return r
}

// Close cancels the lookups, and waits for them. Unlike the other methods, it may be called at any time.
func (r *Resolver) Close() {
	r.mu.Lock()
	r.cancel()
	r.mu.Unlock()
	r.tasks.Wait()
}

// Refresh replaces the list of seeds, and starts a lookup of each seed that has none under way. It returns their answers
// once each lookup has ended or outlasted the grace period, or ctx is done.
func (r *Resolver) Refresh(ctx context.Context, seeds []member.Seed) []Answer {
	ctx, cancel := context.WithDeadline(ctx, r.start(seeds).Add(r.grace))
	defer cancel()
	isWithinGrace := func(a Answer) bool { return a.isRunning && time.Since(a.Began) < r.grace }
	return r.Await(ctx, func(answers []Answer) bool { return !slices.ContainsFunc(answers, isWithinGrace) })
}

// Await returns the answers once isEnough accepts them, no lookup is under way, or ctx is done.
func (r *Resolver) Await(ctx context.Context, isEnough func([]Answer) bool) []Answer {
	for {
		answers, isRunning := r.answers()
		if !isRunning || ctx.Err() != nil || isEnough(answers) {
			return answers
		}
		select {
		case <-r.progress:
		case <-ctx.Done():
		}
	}
}

func (r *Resolver) answers() (answers []Answer, isRunning bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.entries {
		answers = append(answers, *e)
		isRunning = isRunning || e.isRunning
	}
	return answers, isRunning
}

// start starts the lookups of Refresh, and returns when the latest of those under way began.
func (r *Resolver) start(seeds []member.Seed) (latest time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	known := make(map[member.Seed]*Answer, len(seeds))
	for _, e := range r.entries {
		known[e.Seed] = e
	}
	r.entries = nil
	for _, seed := range seeds {
		e := known[seed]
		if e == nil {
			e = &Answer{Seed: seed, Err: ErrPending}
			known[seed] = e
		}
		r.entries = append(r.entries, e)
		r.startLocked(e)
		if e.isRunning && e.Began.After(latest) {
			latest = e.Began
		}
	}
	return latest
}

func (r *Resolver) startLocked(e *Answer) {
	if ip, err := netip.ParseAddr(e.Seed.Host); err == nil {
		e.Addrs = []netip.AddrPort{netip.AddrPortFrom(ip.Unmap(), e.Seed.Port)}
		e.Err = nil
		return
	}
	if e.isRunning || r.ctx.Err() != nil {
		return
	}
	e.isRunning = true
	e.Began = time.Now()
	r.tasks.Go(func() { r.run(e) })
}

func (r *Resolver) run(e *Answer) {
	ctx, cancel := context.WithTimeout(r.ctx, Timeout)
	defer cancel()
	var found []netip.AddrPort // guarded by r.mu
	err := resolve(ctx, r.network, e.Seed, func(addrs []netip.AddrPort) {
		r.update(e, func() (hasNewAnswer bool) {
			before := len(e.Addrs)
			found = union(found, addrs)
			e.Addrs = union(e.Addrs, addrs)
			return len(e.Addrs) > before
		})
	})
	r.update(e, func() (hasNewAnswer bool) {
		isFirst := errors.Is(e.Err, ErrPending)
		e.Addrs = found
		e.Err = err
		e.isRunning = false
		return isFirst
	})
}

func (r *Resolver) update(e *Answer, edit func() (hasNewAnswer bool)) {
	r.mu.Lock()
	isLate := edit() && time.Since(e.Began) >= r.grace
	r.mu.Unlock()
	pause.Wake(r.progress)
	if isLate && r.onLate != nil {
		r.onLate()
	}
}
