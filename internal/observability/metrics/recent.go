package metrics

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// recentWindow is the minimum time between rotations. Recent covers the last one to two.
	recentWindow = 10 * time.Second
	// recentTTL is how long Recent caches its result.
	recentTTL = 100 * time.Millisecond
	// recentMinCount is the number of observations that Recent needs to update its result.
	recentMinCount = 100
)

// Recent estimates one quantile of a histogram's recent observations. It caches the result, so
// Value usually costs two atomic loads.
type Recent struct {
	q    float64
	of   *Histogram
	last atomic.Int64 // the cached quantile, in nanoseconds
	next atomic.Int64 // when the cached quantile expires, on the clock of Value's argument

	mu      sync.Mutex
	rotated time.Duration // the time of the last rotation
	earlier [2]*Snapshot  // the snapshots from the last rotation and the one before it
}

func NewRecent(of *Histogram, q float64) *Recent { return &Recent{q: q, of: of} }

// Value returns the quantile. With fewer than recentMinCount recent observations, it returns the
// previous result, initially 0. now is the time elapsed since an arbitrary fixed instant.
func (r *Recent) Value(now time.Duration) time.Duration {
	if int64(now) >= r.next.Load() && r.mu.TryLock() {
		r.update(now)
		r.mu.Unlock()
	}
	return time.Duration(r.last.Load())
}

// update recomputes the cached quantile. The caller must hold mu.
func (r *Recent) update(now time.Duration) {
	r.next.Store(int64(now + recentTTL))
	s := new(Snapshot)
	r.of.Snapshot(s)
	if now-r.rotated >= recentWindow {
		r.earlier[1], r.earlier[0] = r.earlier[0], &Snapshot{Counts: s.Counts, Sum: s.Sum}
		r.rotated = now
	}
	if r.earlier[1] != nil {
		s.subtract(r.earlier[1])
	}
	if s.Count() >= recentMinCount {
		r.last.Store(int64(s.quantile(r.q)))
	}
}
