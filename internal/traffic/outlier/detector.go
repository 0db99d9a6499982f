package outlier

import (
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Config sets when a node is ejected. Zero fields stand for the defaults.
type Config struct {
	Failures int           // failures in a row that eject a node; default 5
	Interval time.Duration // time between comparisons; default 5 s
	Volume   uint64        // calls in an interval that a node needs to be compared; default 50
	Sigmas   float64       // standard deviations below the mean success rate that eject a node; default 1.9
	Slower   float64       // multiple of the median latency that ejects a node; default 5
	Base     time.Duration // length of the first ejection; default 5 s
	Most     time.Duration // length of the longest ejection; default 5 min
	Share    float64       // largest share of the nodes that may be ejected at a time; default a third
}

func (c *Config) setDefaults() {
	or(&c.Failures, 5)
	or(&c.Interval, 5*time.Second)
	or(&c.Volume, 50)
	or(&c.Sigmas, 1.9)
	or(&c.Slower, 5)
	or(&c.Base, 5*time.Second)
	or(&c.Most, 5*time.Minute)
	or(&c.Share, 1.0/3)
}

func or[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

const (
	// enoughPeers is the number of nodes that a comparison needs.
	enoughPeers = 3
	// poorRate is the success rate from which on no node is ejected for its failures, however good
	// the others are.
	poorRate = 0.95
	// noise is how many of its own standard errors a success rate must be below the mean for an
	// ejection.
	noise = 3.5
	// slowLatency is the latency up to which no node is ejected for being slow.
	slowLatency = 10 * time.Millisecond
)

// Detector compares nodes and ejects bad ones. Make it with New.
//
// Invariant: at any time at most Share of the peers are ejected.
type Detector struct {
	cfg       Config
	next      atomic.Int64 // when to compare
	ejections atomic.Uint64
	onEject   func(p *Peer, wait time.Duration)

	mu    sync.Mutex
	peers []*Peer
}

// Peer is what a Detector knows about one node.
type Peer struct {
	failures     atomic.Int64 // in a row
	good, bad    atomic.Uint64
	took         atomic.Int64 // total latency of the good calls, in nanoseconds
	ejectedUntil atomic.Int64

	// The fields below are guarded by the detector's mu.
	times   int // recent ejections
	seen    [2]uint64
	seenFor int64
}

// New returns a detector without peers.
func New(cfg Config) *Detector {
	cfg.setDefaults()
	return &Detector{cfg: cfg}
}

// OnEject sets the function that is told of each ejection. It must not use the detector. Call
// OnEject before the first call is recorded.
func (d *Detector) OnEject(tell func(p *Peer, wait time.Duration)) { d.onEject = tell }

// Peer adds a node and returns its record.
func (d *Detector) Peer() *Peer {
	p := new(Peer)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peers = append(d.peers, p)
	return p
}

// Remove removes a node.
func (d *Detector) Remove(p *Peer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.peers = slices.DeleteFunc(d.peers, func(o *Peer) bool { return o == p })
}

// Ejections returns the number of ejections so far.
func (d *Detector) Ejections() uint64 { return d.ejections.Load() }

// Ejected reports whether callers should avoid the node now.
func (p *Peer) Ejected(now time.Duration) bool { return p.ejectedUntil.Load() > int64(now) }

// Failing reports whether the last recorded call to the node failed. If so, record the next good
// call even if you record only a sample of them.
func (p *Peer) Failing() bool { return p.failures.Load() != 0 }

// Record records the outcome of a call to a node. latency counts only if ok is true.
func (d *Detector) Record(p *Peer, now time.Duration, ok bool, latency time.Duration) {
	d.RecordSample(p, now, ok, latency, 1)
}

// RecordSample is Record for a good call that stands for standsFor calls. Use it to record only a
// sample of very many calls. A failure always counts once.
func (d *Detector) RecordSample(p *Peer, now time.Duration, ok bool, latency time.Duration, standsFor uint64) {
	if ok {
		p.good.Add(standsFor)
		p.took.Add(int64(latency) * int64(standsFor))
		if p.failures.Load() != 0 {
			p.failures.Store(0)
		}
	} else {
		p.bad.Add(1)
		if p.failures.Add(1) >= int64(d.cfg.Failures) && !p.Ejected(now) {
			d.mu.Lock()
			d.ejectLocked(p, now)
			d.mu.Unlock()
		}
	}
	if int64(now) >= d.next.Load() && d.mu.TryLock() {
		d.compareLocked(now)
		d.mu.Unlock()
	}
}

// ejectLocked ejects a node, unless too many are ejected already.
func (d *Detector) ejectLocked(p *Peer, now time.Duration) {
	out := 0
	for _, o := range d.peers {
		if o.Ejected(now) {
			out++
		}
	}
	if p.Ejected(now) || out+1 > int(d.cfg.Share*float64(len(d.peers))+1e-9) {
		return
	}
	p.times++
	wait := min(d.cfg.Base*time.Duration(p.times), d.cfg.Most)
	p.ejectedUntil.Store(int64(now + wait))
	p.failures.Store(int64(d.cfg.Failures) - 1) // on probation when it comes back
	d.ejections.Add(1)
	if d.onEject != nil {
		d.onEject(p, wait)
	}
}

// sample is the record of one node over one interval.
type sample struct {
	p       *Peer
	calls   float64
	rate    float64
	latency float64 // mean, in nanoseconds
}

// compareLocked compares the nodes over the interval that ends now and ejects those that are far
// worse than the others. Nodes that behaved well have one of their earlier ejections forgiven.
func (d *Detector) compareLocked(now time.Duration) {
	if int64(now) < d.next.Load() {
		return
	}
	d.next.Store(int64(now + d.cfg.Interval))
	samples := d.samplesLocked(now)
	if len(samples) < enoughPeers {
		return
	}
	var sum, squares float64
	latencies := make([]float64, 0, len(samples))
	for _, s := range samples {
		sum += s.rate
		squares += s.rate * s.rate
		latencies = append(latencies, s.latency)
	}
	mean := sum / float64(len(samples))
	deviation := math.Sqrt(max(squares/float64(len(samples))-mean*mean, 0))
	// With few nodes, one outlier moves the mean and the deviation so far that it cannot fall below
	// the limit. In that case two thirds of the mean is the limit.
	poor := min(max(mean-d.cfg.Sigmas*deviation, mean*2/3), poorRate)
	slices.Sort(latencies)
	slow := max(d.cfg.Slower*latencies[(len(latencies)-1)/2], float64(slowLatency))
	slices.SortFunc(samples, func(a, b sample) int { // worst first, while ejections are left
		switch {
		case a.rate != b.rate:
			return int(math.Copysign(1, a.rate-b.rate))
		default:
			return int(math.Copysign(1, b.latency-a.latency))
		}
	})
	for _, s := range samples {
		// A rate that chance alone explains, for that number of calls, is no fault.
		chance := noise * math.Sqrt(mean*(1-mean)/s.calls)
		if s.rate < min(poor, mean-chance) || s.latency > slow {
			d.ejectLocked(s.p, now)
		}
	}
}

// samplesLocked returns the nodes that had enough calls since its last call and are not ejected. It
// also forgives one earlier ejection of each node whose calls all succeeded.
func (d *Detector) samplesLocked(now time.Duration) []sample {
	var samples []sample
	for _, p := range d.peers {
		good, bad, took := p.good.Load(), p.bad.Load(), p.took.Load()
		g, b, t := good-p.seen[0], bad-p.seen[1], took-p.seenFor
		p.seen, p.seenFor = [2]uint64{good, bad}, took
		if p.Ejected(now) {
			continue
		}
		if b == 0 && g > 0 && p.times > 0 {
			p.times--
		}
		if g+b >= d.cfg.Volume {
			samples = append(samples, sample{p, float64(g + b), float64(g) / float64(g+b), float64(t) / float64(max(g, 1))})
		}
	}
	return samples
}
