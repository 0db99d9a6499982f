package scenario

import (
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

// sampler samples the state of all nodes in fixed steps of virtual time.
type sampler struct {
	run    *run
	step   time.Duration
	end    chan struct{}
	once   sync.Once // closes end
	done   sync.WaitGroup
	gossip map[int]uint64 // bytes sent by each node up to the last sample

	series     Series
	mu         sync.Mutex
	calmFor    time.Time            // guarded by mu: start of the calm in which all nodes last agreed
	buried     map[int]time.Time    // by node: when it left, for those that no table had any more
	dropped    map[[2]int]time.Time // the same for the table of one node, by that node and the one that left
	converged  []float64            // seconds
	detected   []float64
	first      []float64
	goroutines int
	heap       uint64
}

// sampleStep returns the time between samples, which depends on the number of nodes.
func sampleStep(nodes int) time.Duration {
	switch {
	case nodes <= 50:
		return 50 * time.Millisecond
	case nodes <= 200:
		return 100 * time.Millisecond
	}
	return 250 * time.Millisecond
}

func newSampler(r *run) *sampler {
	return &sampler{
		run: r, step: sampleStep(r.cluster.Len()), end: make(chan struct{}),
		gossip: map[int]uint64{}, buried: map[int]time.Time{}, dropped: map[[2]int]time.Time{},
	}
}

func (s *sampler) start() {
	s.done.Go(func() {
		ticker := time.NewTicker(s.step)
		defer ticker.Stop()
		for {
			select {
			case <-ticker.C:
				s.sample()
			case <-s.end:
				return
			}
		}
	})
}

// stop ends the sampling. It may be called more than once.
func (s *sampler) stop() {
	s.once.Do(func() { close(s.end) })
	s.done.Wait()
}

// look is the result of one sample.
type look struct {
	live, ready int
	seen        []int
	tables      map[router.Fingerprint]int
	lives       map[uint64]int // by digest of the members, because tables do not show restarts
	last        *router.Table
	gossip      float64 // bytes per second and live node
	missing     string  // describes a live node that a table lacks, or a dead one that it has
	notReady    string
	stranded    bool // the only live node has nobody to join, and may not found a cluster
}

func (s *sampler) sample() {
	now := time.Now()
	s.run.endReplaced()
	l := s.look(now)
	s.detections(now)
	s.agreement(&l, now)
	s.graves(now)
	s.append(&l)
	if n := runtime.NumGoroutine(); n > s.goroutines {
		s.goroutines = n
	}
}

// look samples every node.
func (s *sampler) look(now time.Time) look {
	l := look{tables: map[router.Fingerprint]int{}, lives: map[uint64]int{}}
	owners := s.run.owners()
	var bytes uint64
	for i := range s.run.cluster.Len() {
		m := s.run.cluster.Member(i)
		n := s.run.cluster.Node(i)
		t := m.Traffic()
		sent := t.PacketBytes + t.GossipBytes
		bytes += sent - s.gossip[i]
		s.gossip[i] = sent
		if n == nil {
			continue
		}
		l.live++
		s.run.book.sample(i, n)
		s.run.calmed.note(n.Internal().DampedUntil())
		members := n.Members().Members
		l.seen = append(l.seen, len(members))
		if m.Paused() || s.run.truth.stopped(i, 0, now) {
			continue
		}
		if ready, _ := n.Ready(); !ready {
			l.notReady, l.stranded = m.Name, s.run.stranded(i)
			continue
		}
		l.ready++
		l.last = n.Table()
		l.tables[l.last.Fingerprint()]++
		l.lives[n.Members().Digest]++
		if l.last.Len() != owners && l.missing == "" {
			l.missing = s.run.missing(m.Name, l.last)
		}
	}
	l.gossip = float64(bytes) / s.step.Seconds() / float64(max(l.live, 1))
	return l
}

// owners returns the number of running nodes that own partitions.
func (r *run) owners() int {
	count := 0
	for i := range r.cluster.Len() {
		if !r.isClient(i) && r.cluster.Member(i).Alive() {
			count++
		}
	}
	return count
}

// missing describes a live node that a table lacks, or a dead one that it has. It returns "" if
// there is none.
func (r *run) missing(who string, table *router.Table) string {
	for i := range r.cluster.Len() {
		m := r.cluster.Member(i)
		switch has := table.Has(m.Name); {
		case r.isClient(i):
		case m.Alive() && !has:
			return who + " lacks " + m.Name
		case !m.Alive() && has:
			return who + " still has " + m.Name
		}
	}
	return ""
}

// agreement checks that all nodes agree within the bound after the last fault.
func (s *sampler) agreement(l *look, now time.Time) {
	agreed := len(l.tables) == 1 && len(l.lives) == 1 && l.missing == "" && l.notReady == ""
	if agreed && l.last.Len() > 0 {
		s.run.tables.agree(l.last)
	}
	since, calm := s.run.truth.calm()
	if !calm || l.stranded {
		return
	}
	if agreed {
		if s.agreeSince(since) {
			s.converged = append(s.converged, now.Sub(since).Seconds())
			s.run.checkHeal(now.Sub(since), true)
		}
		s.run.check.looked(InvAgreement)
		s.run.check.looked(InvAlive)
		s.run.check.looked(InvFlapping)
		return
	}
	if !s.agreedSince(since) {
		s.run.checkHeal(now.Sub(since), false)
	}
	if since, _ := s.run.calm(); now.Sub(since) <= s.run.bound() || s.run.book.severed(s.run.cluster) {
		return
	}
	switch {
	case l.missing != "" && s.run.isAliveMissing(l.missing):
		s.run.check.broke(InvAlive, "%v after the last fault %s", now.Sub(since).Round(time.Millisecond), l.missing)
	default:
		s.run.check.broke(InvAgreement, "%v after the last fault %s; %d tables of %d sets of lives among %d live nodes (not ready: %q)",
			now.Sub(since).Round(time.Millisecond), l.missing, len(l.tables), len(l.lives), l.live, l.notReady)
	}
}

// detections records which nodes have dropped the nodes that are down.
func (s *sampler) detections(now time.Time) {
	for _, d := range s.run.truth.undetected() {
		name := s.run.cluster.Member(d.index).Name
		listed, out := 0, 0
		for i := range s.run.cluster.Len() {
			n := s.run.cluster.Node(i)
			if n == nil || s.run.cluster.Member(i).Paused() || s.run.truth.stopped(i, 0, now) {
				continue
			}
			if _, ok := n.Members().Find(name); ok {
				listed++
			} else {
				out++
			}
		}
		took := now.Sub(d.since).Seconds()
		if out > 0 && s.run.truth.dropped(d.index, listed == 0, now) {
			s.first = append(s.first, took)
		}
		if listed == 0 && out > 0 {
			s.detected = append(s.detected, took)
			s.run.checkDetection(name, took)
		}
	}
}

// append adds a sample to the series.
func (s *sampler) append(l *look) {
	t := s.run.work.take()
	slices.Sort(t.millis)
	x := &s.series
	x.T = append(x.T, s.run.now().Seconds())
	x.Live = append(x.Live, l.live)
	least, most, sum := 0, 0, 0
	if len(l.seen) > 0 {
		least, most = slices.Min(l.seen), slices.Max(l.seen)
	}
	for _, n := range l.seen {
		sum += n
	}
	x.SeenMin, x.SeenMax = append(x.SeenMin, least), append(x.SeenMax, most)
	x.SeenMean = append(x.SeenMean, float64(sum)/float64(max(len(l.seen), 1)))
	x.Tables = append(x.Tables, len(l.tables))
	x.Calls, x.Failed = append(x.Calls, t.ended), append(x.Failed, t.failed)
	x.P50Ms, x.P99Ms = append(x.P50Ms, quantile(t.millis, 0.5)), append(x.P99Ms, quantile(t.millis, 0.99))
	x.MaxMs = append(x.MaxMs, quantile(t.millis, 1))
	x.Moved = append(x.Moved, s.run.tables.takeMoved(l.live))
	x.GossipPerSec = append(x.GossipPerSec, l.gossip)
}

// quantile returns the value at the fraction q of sorted values, or 0 if there are none.
func quantile(sorted []float32, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	i := int(q*float64(len(sorted)) + 0.999999)
	return float64(sorted[min(max(i-1, 0), len(sorted)-1)])
}

// resources records the memory use of the run. It is called once, at the end.
func (s *sampler) resources() {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	s.heap = m.HeapInuse
}

// traffic returns the sum of what all nodes have sent.
func (r *run) traffic() (t sim.Traffic) {
	for i := range r.cluster.Len() {
		one := r.cluster.Member(i).Traffic()
		t.Packets += one.Packets
		t.PacketBytes += one.PacketBytes
		t.GossipBytes += one.GossipBytes
		t.MeshBytes += one.MeshBytes
	}
	return t
}
