package rebalance

import (
	"cmp"
	"math"
	"slices"

	"github.com/meshnode/meshnode/router"
)

// model estimates the load of every partition and member. The unit of load is a typical call per second.
//
// Invariant: a member's load is the sum over the partitions that it owns.
type model struct {
	members    []*member // by name
	byName     map[string]*member
	partitions []partition
	listed     []*partition     // those that a report has listed, the heaviest first
	speeds     map[string]speed // of the slow members
	shares     float64          // of all members; unlike their loads, a saturated hot partition does not inflate it
}

type member struct {
	router.Member
	canary   bool
	reported bool
	busy     bool    // see Report.busy
	capacity float64 // its weight times its speed
	tooSlow  bool    // for its present load
	load     float64
	noise    float64 // the standard error of the measured load
	share    float64 // the load that it should have; 0 without a report
}

type partition struct {
	id          uint32
	owner       *member
	load, bytes float64
	samples     int  // 0 unless it is listed
	hot         bool // it alone exceeds the share of any member that it could have
}

func newModel(in *Input) *model {
	m := &model{byName: map[string]*member{}, speeds: map[string]speed{}, partitions: make([]partition, in.Table.Params().Partitions)}
	usual := usualTime(in.Reports)
	for _, one := range in.Table.Members() {
		if one.Demotion != router.NotDemoted { // A plan cannot give it a partition.
			continue
		}
		r, reported := in.Reports[one.Name]
		owner := &member{Member: one, canary: slices.Contains(in.Canaries, one.Name), reported: reported, busy: r.busy()}
		owner.capacity = one.Weight
		if s, slow := in.History.speeds[one.Name]; slow && !reported {
			m.speeds[one.Name] = s
		}
		m.members = append(m.members, owner)
		m.byName[one.Name] = owner
		owned := in.Table.Owned(one.Name)
		rest := float64(max(len(owned)-len(r.Listed), 1))
		for _, p := range owned {
			m.partitions[p] = partition{id: p, owner: owner, load: r.Rest.Calls / rest, bytes: r.Rest.Bytes / rest}
		}
		owner.noise = r.Rest.Calls / math.Sqrt(float64(max(r.Rest.Samples, 1)))
		for _, u := range r.Listed {
			p := &m.partitions[u.Partition]
			p.load = u.Calls * relativeCost(u, &r, usual)
			p.bytes = u.Bytes
			p.samples = u.Samples
			owner.noise = math.Hypot(owner.noise, p.load/math.Sqrt(float64(max(u.Samples, 1))))
			m.listed = append(m.listed, p)
		}
	}
	for _, p := range m.partitions {
		p.owner.load += p.load
	}
	slices.SortStableFunc(m.listed, func(a, b *partition) int { return cmp.Compare(b.load, a.load) })
	for _, canary := range []bool{false, true} {
		m.estimateSpeeds(in, canary)
		m.divide(canary)
	}
	return m
}

// usualTime returns the median of the members' handler times, as a logarithm.
func usualTime(reports map[string]Report) float64 {
	var times []float64
	for _, r := range reports {
		if r.Timed > 0 {
			times = append(times, r.LogTime)
		}
	}
	return lowerMedian(times)
}

// relativeCost returns how many typical calls one call to a partition is worth. Handler time includes
// queueing, so all partitions of a saturated member look expensive, and would look cheap after a move. So
// it compares a partition with the others of the same member; the cluster's usual time counts as one of
// them, in case there are none. That time includes queueing too, so it never makes a partition cheap. A
// factor below 1.5 is taken for noise.
func relativeCost(u Usage, r *Report, usual float64) float64 {
	if u.LogTime == 0 || u.Samples < minSamples {
		return 1
	}
	others := r.LogTime + min(usual-u.LogTime, 0)/float64(max(r.Timed, 1))
	factor := max(math.Exp(math.Abs(u.LogTime-others))-0.5, 1)
	if u.LogTime < others {
		return 1 / factor
	}
	return factor
}

// divide sets the shares on one side of the rollout. Each hot partition uses up one member, the largest first,
// and the other members divide the remaining load by capacity.
func (m *model) divide(canary bool) {
	side := slices.DeleteFunc(slices.Clone(m.members), func(one *member) bool { return one.canary != canary || !one.reported })
	slices.SortStableFunc(side, func(a, b *member) int { return cmp.Compare(b.capacity, a.capacity) })
	var load, capacity float64
	for _, one := range side {
		load += one.load
		capacity += one.capacity
	}
	free := side
	for _, p := range m.listed {
		if p.owner.canary == canary && len(free) > 1 && p.samples >= minMoveSamples && p.load > load/capacity*free[0].capacity {
			p.hot = true
			load -= p.load
			capacity -= free[0].capacity
			free = free[1:]
		}
	}
	for _, one := range side {
		one.share = max(load, 0) / capacity * one.capacity
		m.shares += one.share
	}
}

// listedOf returns a member's listed partitions, the heaviest first.
func (m *model) listedOf(owner *member) []*partition {
	return slices.DeleteFunc(slices.Clone(m.listed), func(p *partition) bool { return p.owner != owner })
}

// hotLoad returns the load of a member's heaviest partition if that is hot, and otherwise 0.
func (m *model) hotLoad(owner *member) float64 {
	if at := slices.IndexFunc(m.listed, func(p *partition) bool { return p.owner == owner }); at >= 0 && m.listed[at].hot {
		return m.listed[at].load
	}
	return 0
}

// utilization returns the load per capacity that a member would have with extra load.
func (m *member) utilization(extra float64) float64 { return (m.load + extra) / m.capacity }

// negligible returns a load that is not worth a move. It exceeds the rounding error of the member's load.
func (m *member) negligible() float64 { return max(minGain*m.share, 1e-9*m.load) }

// relativeLoads returns the load of each member that has reported, relative to the mean for its capacity.
func (m *model) relativeLoads() map[string]float64 {
	loads := map[string]float64{}
	capacity := 0.0
	total := 0.0
	for _, one := range m.members {
		if one.reported {
			capacity += one.capacity
			total += one.load
		}
	}
	for _, one := range m.members {
		if one.reported {
			loads[one.Name] = max(one.load, 0) / cmp.Or(total, 1) * capacity / one.capacity
		}
	}
	return loads
}

// fraction returns a load as a part of all shares, from 0 to 1.
func (m *model) fraction(load float64) float64 {
	return min(load/cmp.Or(m.shares, 1), 1)
}

// loadUnder returns the load that a member would have under another table.
func (m *model) loadUnder(table *router.Table, owner *member) (load float64) {
	for _, p := range table.Owned(owner.Name) {
		load += m.partitions[p].load
	}
	return load
}
