package entity

import (
	"runtime/metrics"
	"time"
)

const (
	// standingFor is how long an entity of a takeover stays without a call. If its owner had
	// crashed, the members would have agreed on that by then.
	standingFor = 2 * time.Minute
	// memoryShort is the share of the runtime's memory limit from which live objects are too many.
	memoryShort = 0.8
)

// sweep removes entities from memory that need not be there, until the node has stopped.
func (p *population) sweep() {
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	var memory memoryWatch
	for ticks := 1; ; ticks++ {
		select {
		case <-tick.C:
		case <-p.host.node.Done():
			return
		}
		p.sweepStanding()
		if p.idle > 0 && ticks%max(int(p.idle/4/time.Second), 1) == 0 {
			p.passivate(p.idleFor(p.idle))
		}
		if p.store == nil {
			continue
		}
		if memory.short() {
			p.passivate(p.idlerThanMean())
		}
	}
}

// allParts iterates over the parts that exist, also those of takeovers.
func (p *population) allParts(yield func(*part) bool) {
	for i := range p.parts {
		if at := p.parts[i].Load(); at != nil && !yield(at) {
			return
		}
	}
	p.takenOver.Range(func(_, at any) bool { return yield(at.(*part)) })
}

// each calls f for the entities of a part, with its lock held.
func (at *part) each(f func(*entity)) {
	at.mu.Lock()
	defer at.mu.Unlock()
	for _, e := range at.all {
		f(e)
	}
}

// idleFor returns a function that reports whether an entity has had no call for at least d.
func (p *population) idleFor(d time.Duration) func(*entity) bool {
	since := time.Since(p.began) - d
	return func(e *entity) bool { return e.busy == nil && time.Duration(e.used+1)*time.Second <= since } // used is rounded down
}

// idlerThanMean returns a function that reports whether an entity has had no call for at least as
// long as entities have on average.
func (p *population) idlerThanMean() func(*entity) bool {
	var sum, count uint64
	for at := range p.allParts {
		at.each(func(e *entity) {
			if e.timers == nil {
				sum, count = sum+uint64(e.used), count+1
			}
		})
	}
	return func(e *entity) bool { return e.busy == nil && uint64(e.used)*count <= sum }
}

// passivate removes the idle entities that wait for no timer.
func (p *population) passivate(idle func(*entity) bool) {
	for at := range p.allParts {
		at.each(func(e *entity) {
			if idle(e) && e.timers == nil {
				p.removeLocked(at, e)
				p.passed.Add(1)
			}
		})
	}
}

// sweepStanding removes what is left of takeovers whose owner was alive after all. A later crash of
// that owner would bring it back.
func (p *population) sweepStanding() {
	over := p.idleFor(standingFor)
	for _, takenOver := range p.takenOver.Range {
		at := takenOver.(*part)
		at.each(func(e *entity) {
			if !over(e) {
				return
			}
			if e.timers != nil {
				log := p.host.node.Logger()
				log.Warn().Str("kind", p.name).Str("key", e.key).Msg("timers that were set during a takeover are lost, because the owner was alive")
			}
			e.timers.stop()
			p.removeLocked(at, e)
		})
	}
}

// memoryWatch notices when the process nears its memory limit (GOMEMLIMIT).
type memoryWatch struct {
	next uint64 // the first garbage collection that shows the effect of the last report
}

// short reports whether live objects take too much of the limit.
func (w *memoryWatch) short() bool {
	s := []metrics.Sample{{Name: "/gc/cycles/total:gc-cycles"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(s)
	cycles, live, limit := s[0].Value.Uint64(), s[1].Value.Uint64(), s[2].Value.Uint64()
	if cycles < w.next || float64(live) < memoryShort*float64(limit) {
		return false
	}
	w.next = cycles + 2 // one may be under way
	return true
}

// displaceLocked removes an idle entity from memory to make room for another, if a store has it. It
// takes the one of a few that was idle for longest. The caller holds the lock of its own part.
func (p *population) displaceLocked(own *part) bool {
	if p.store == nil {
		return false
	}
	start := int(p.created.Load()) % len(p.parts)
	for i := range p.parts {
		at := p.parts[(start+i)%len(p.parts)].Load()
		if at == nil || at != own && !at.mu.TryLock() { // whoever holds it may want to displace one here
			continue
		}
		var idlest *entity
		for _, e := range at.all {
			if e.busy == nil && e.timers == nil && (idlest == nil || e.used < idlest.used) {
				idlest = e
			}
		}
		if idlest != nil {
			p.removeLocked(at, idlest)
			p.passed.Add(1)
		}
		if at != own {
			at.mu.Unlock()
		}
		if idlest != nil {
			return true
		}
	}
	return false
}
