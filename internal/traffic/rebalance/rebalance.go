// Package rebalance evens out the load of a service. Each member measures its partitions with a Meter, and
// Next, a pure function, turns their reports into the next plan. It moves the few busy partitions with
// overrides, and the many quiet ones by lowering a member's weight. A member that is slower than the others gets a
// smaller share; see speed.go.
package rebalance

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/router"
)

// Interval is the time between two rounds.
const Interval = 15 * time.Second

// Thresholds, relative to a member's share. The gaps between them keep steady load from moving anything.
const (
	startAbove   = 1.12 // a member above this starts the balancing
	lowerAbove   = 1.09 // while that goes on, a member above this loses weight
	moveAbove    = 1.06 // and one above this loses busy partitions; hashing alone allows 1.05
	restoreBelow = 0.80 // a member below this regains some weight
	pinAbove     = 0.10 // a partition above this stays when its owner loses weight
	minGain      = 0.01 // a partition below this is not worth an override
)

const (
	// cooldownRounds is how many rounds a partition stays after a move, and an entry after it was last needed.
	cooldownRounds = 4
	// minMoveSamples is the number of sampled calls from which a partition's load is known well enough.
	minMoveSamples = 20
	// A round moves at most this percentage of the partitions, and this much in-memory state.
	maxMovedPercent = 8
	maxMovedBytes   = 128 << 20
	// maxPartitionBytes is the largest state that balancing moves. Calls wait while their state moves.
	maxPartitionBytes = 32 << 20
	// moveOverheadBytes is the amount of state that doubles the cost of a move.
	moveOverheadBytes = 1 << 20
	// maxMoveOverrides leaves room in a plan for the partitions that stay with a member which loses weight.
	maxMoveOverrides = placement.MaxEntries * 3 / 4
	// minMeanWeight is the percentage of its weight that a side of the rollout keeps, whatever its members report.
	minMeanWeight = 50
)

// Input is what a round knows about one service.
type Input struct {
	Table    *router.Table // with Plan and the rollout applied; not empty
	Plan     placement.Plan
	Canaries []string // the rollout, as in router.Plan
	Percent  int
	// Reports are by member, of Table, and Plausible. A member without one is left alone.
	Reports map[string]Report
	History History
}

// History is what the planner remembers of earlier rounds. It is immutable. A new planner starts with the
// zero value.
type History struct {
	active   bool           // the last round relieved a member
	cooldown map[uint32]int // by partition, the rounds until it may move again
	unneeded map[any]int    // by partition or member name, for how many rounds its entry has not been needed
	flaps    flapDamping
	speeds   map[string]speed // of the slow members
}

// Decision is the result of a round.
type Decision struct {
	Plan    placement.Plan `json:"plan"`
	Changed bool           `json:"changed"`
	Moved   int            `json:"moved"` // partitions
	Bytes   int64          `json:"bytes"` // of in-memory state in them
	// Before and After are the measured and the expected load of each member that has reported. 1 is the
	// mean for its weight and speed.
	Before map[string]float64 `json:"before"`
	After  map[string]float64 `json:"after"`
	// Hot are the partitions that alone exceed a member's share.
	Hot []placement.Override `json:"hot,omitempty"`
}

// round is a Decision in the making.
//
// Invariant: the owners in the model are those of the table under weights and overrides.
type round struct {
	*model
	in        *Input
	out       Decision
	history   History
	weights   map[string]int
	overrides map[uint32]placement.Override
}

// Next plans one round. It returns the History for the next one, provided that the decision is applied.
func Next(in Input) (Decision, History) {
	r := &round{
		model: newModel(&in), in: &in, weights: map[string]int{}, overrides: map[uint32]placement.Override{},
		history: History{cooldown: map[uint32]int{}, unneeded: map[any]int{}, flaps: in.History.flaps.nextRound()},
	}
	r.history.speeds = r.speeds
	maps.Copy(r.weights, in.Plan.Weights)
	for _, o := range in.Plan.Overrides {
		r.overrides[o.Partition] = o
	}
	for p, left := range in.History.cooldown {
		if left > 1 {
			r.history.cooldown[p] = left - 1
		}
	}
	r.out.Before = r.relativeLoads()
	overloaded := slices.ContainsFunc(r.members, func(m *member) bool { return r.exceeds(m, startAbove, 3) })
	r.restoreWeights(overloaded)
	if overloaded || in.History.active {
		r.relieveAll()
		r.history.active = r.out.Moved > 0
	}
	r.dropOverrides()
	r.out.Plan, r.out.After = r.plan(), r.relativeLoads()
	r.out.Changed = !maps.Equal(r.weights, in.Plan.Weights) || !slices.Equal(r.out.Plan.Overrides, in.Plan.Overrides)
	for _, p := range r.listed {
		if p.hot {
			r.out.Hot = append(r.out.Hot, r.overrideOf(p))
		}
	}
	return r.out, r.history
}

func (r *round) plan() placement.Plan {
	byPartition := func(a, b placement.Override) int { return cmp.Compare(a.Partition, b.Partition) }
	return placement.Plan{Weights: r.weights, Overrides: slices.SortedFunc(maps.Values(r.overrides), byPartition)}
}

func (r *round) table(plan placement.Plan) *router.Table {
	return r.in.Table.WithPlan(plan.Router(r.in.Canaries, r.in.Percent))
}

func (r *round) overrideOf(p *partition) placement.Override {
	o := placement.Override{Partition: p.id, Member: p.owner.Name, Reason: placement.ReasonLoad, Share: r.fraction(p.load)}
	if p.hot {
		o.Reason = placement.ReasonHot
	} else if p.bytes > maxPartitionBytes {
		o.Reason = placement.ReasonState
	}
	return o
}

// exceeds reports whether a member's load is above a threshold by that many standard errors, and moves could
// lower it. They cannot if nearly all of it is one hot partition, and no member is larger.
func (r *round) exceeds(m *member, threshold, stdErrors float64) bool {
	larger := func(o *member) bool { return o.capacity > m.capacity && r.mayReceive(o, m) }
	if m.tooSlow { // which does not depend on how well its calls were counted
		stdErrors = 0
	}
	overloaded := m.busy && m.load-stdErrors*m.noise > threshold*m.share
	return overloaded && (m.load-r.hotLoad(m) > m.negligible() || slices.ContainsFunc(r.members, larger))
}

func (r *round) mayReceive(to, from *member) bool {
	return to != from && to.reported && to.canary == from.canary
}

// affords reports whether the round's limits allow further moves.
func (r *round) affords(partitions int, bytes float64) bool {
	return r.out.Moved+partitions <= max(len(r.partitions)*maxMovedPercent/100, 1) && float64(r.out.Bytes)+bytes <= maxMovedBytes
}

func (r *round) move(p *partition, to *member) {
	if to != p.owner {
		p.owner.load, to.load, p.owner = p.owner.load-p.load, to.load+p.load, to
		r.out.Moved++
		r.out.Bytes += int64(p.bytes)
	}
}

// relieveAll uses overrides before weights, because they move far fewer keys for the same load.
func (r *round) relieveAll() {
	for _, relieve := range []func(*member){r.moveBusiest, r.lowerWeight} {
		for waiting := slices.Clone(r.members); len(waiting) > 0; {
			m := slices.MaxFunc(waiting, func(a, b *member) int { return cmp.Compare(a.utilization(0), b.utilization(0)) })
			waiting = slices.DeleteFunc(waiting, func(o *member) bool { return o == m })
			relieve(m)
		}
	}
}

// moveBusiest overrides partitions of an overloaded member: those with the most load for their state first.
func (r *round) moveBusiest(m *member) {
	if !r.exceeds(m, moveAbove, 2) {
		return
	}
	listed := r.listedOf(m)
	worth := func(p *partition) float64 { return p.load / (moveOverheadBytes + p.bytes) }
	for _, p := range slices.SortedStableFunc(slices.Values(listed), func(a, b *partition) int { return cmp.Compare(worth(b), worth(a)) }) {
		if m.load <= m.share || len(r.overrides) >= maxMoveOverrides {
			break
		}
		significant := p.samples >= minMoveSamples && p.load >= m.negligible()
		movable := p.bytes <= maxPartitionBytes && r.history.cooldown[p.id] == 0
		if !significant || !movable || !r.affords(1, p.bytes) {
			continue
		}
		if to := r.destination(p, p == listed[0]); to != nil {
			r.move(p, to)
			r.overrides[p.id] = r.overrideOf(p)
			r.history.cooldown[p.id] = cooldownRounds
		}
	}
}

// destination returns the member to move p to, or nil if no move lowers the higher of the two loads. It
// prefers a member with room in the owner's zone. A heavy partition may also go to a member that then has to
// make room, unless it is its owner's heaviest: that would only move the problem.
func (r *round) destination(p *partition, heaviest bool) *member {
	var near, anywhere *member
	from := p.owner
	for _, to := range r.members {
		if !r.mayReceive(to, from) || to.utilization(p.load) > from.utilization(-minGain*from.load) {
			continue
		}
		hasRoom := to.load+p.load <= moveAbove*to.share
		if hasRoom && to.Zone == from.Zone && (near == nil || to.utilization(p.load) < near.utilization(p.load)) {
			near = to
		}
		makesRoom := p.load > pinAbove*from.share && (!heaviest || to.capacity > from.capacity) && to.utilization(p.load)*startAbove < from.utilization(0)
		if (hasRoom || makesRoom) && (anywhere == nil || to.utilization(p.load) < anywhere.utilization(p.load)) {
			anywhere = to
		}
	}
	return cmp.Or(near, anywhere)
}

func (r *round) weightOf(m *member) int {
	if percent, lowered := r.weights[m.Name]; lowered {
		return percent
	}
	return 100
}

// lowerWeight scatters enough of an overloaded member's quiet partitions, and pins the others to it.
func (r *round) lowerWeight(m *member) {
	if r.history.flaps.now < r.history.flaps.until {
		return
	}
	old := r.weightOf(m)
	if isolating := old < 100 && r.hotLoad(m) > 0; !isolating && !r.exceeds(m, lowerAbove, 2) {
		return
	}
	before := maps.Clone(r.overrides)
	quiet := m.load
	spare := 0.0
	for _, p := range r.listedOf(m) {
		if _, stays := r.overrides[p.id]; stays || p.load > pinAbove*m.share || p.bytes > maxPartitionBytes {
			r.overrides[p.id] = r.overrideOf(p)
			quiet -= p.load
		}
	}
	for _, o := range r.members {
		if o.canary == m.canary {
			spare += float64(r.weightOf(o)-minMeanWeight) * o.Weight / m.Weight
		}
	}
	step := 0
	fits := len(r.overrides) <= placement.MaxEntries && (old < 100 || len(r.weights) < placement.MaxEntries)
	if fits && quiet > m.negligible() {
		excess := min((m.load-m.share)/quiet, 1) // as a part of the quiet load
		step = int(max(min(float64(old)*excess, spare), 0))
	}
	if !r.shiftWeight(m, -step) {
		r.overrides = before
	}
}

// shiftWeight adds step percentage points to a member's weight, or as many as the round affords. It reports
// whether the weight has changed.
func (r *round) shiftWeight(m *member, step int) bool {
	reserve := len(r.partitions) / 200 // for overrides
	for ; step != 0 && r.affords(reserve+1, 0); step = step * 7 / 8 {
		plan, table := r.withWeight(m, r.weightOf(m)+step)
		var moved []*partition
		var bytes float64
		for i := range r.partitions {
			if p := &r.partitions[i]; table.Owner(p.id) != p.owner.Name {
				moved = append(moved, p)
				bytes += p.bytes
			}
		}
		if r.affords(reserve+len(moved), bytes) {
			for _, p := range moved {
				r.move(p, r.byName[table.Owner(p.id)])
			}
			r.weights = plan.Weights
			r.history.flaps.note(m.Name, step)
			return true
		}
	}
	return false
}

// withWeight returns the plan and the table in which a member has another weight.
func (r *round) withWeight(m *member, percent int) (placement.Plan, *router.Table) {
	plan := r.plan()
	plan.Weights = maps.Clone(r.weights)
	plan.Weights[m.Name] = percent
	if percent == 100 {
		delete(plan.Weights, m.Name)
	}
	return plan, r.table(plan)
}

// markUnneeded counts a round in which an entry was not needed, and reports whether there were enough in a row.
func (r *round) markUnneeded(entry any) bool {
	r.history.unneeded[entry] = r.in.History.unneeded[entry] + 1
	return r.history.unneeded[entry] >= cooldownRounds
}

// restoreWeights raises the weights of the members that have room again, and forgets those that are gone.
// If a member is overloaded it does not wait, or all the other weights would be lowered instead.
func (r *round) restoreWeights(urgent bool) {
	for _, name := range slices.Sorted(maps.Keys(r.weights)) {
		m := r.byName[name]
		if m == nil && r.markUnneeded(name) {
			delete(r.weights, name)
		}
		if m == nil || !m.reported || m.load > moveAbove*m.share {
			continue
		}
		_, table := r.withWeight(m, 100)
		restored := r.loadUnder(table, m)
		step := 100 - r.weightOf(m)
		fits := restored <= moveAbove*m.share
		if !fits {
			step = int(float64(step) * (m.share - m.load) / (restored - m.load))
		}
		upperBound := m.load + 2*m.noise
		expired := (fits || upperBound < restoreBelow*m.share) && r.markUnneeded(name)
		if expired || urgent && upperBound*moveAbove < m.share {
			r.shiftWeight(m, step)
		}
	}
}

// dropOverrides removes the overrides that have no effect, or whose partitions have lost most of their load,
// and all of them if hashing alone is even enough.
func (r *round) dropOverrides() {
	without := r.table(placement.Plan{Weights: r.weights})
	even := len(r.weights) == 0 && !slices.ContainsFunc(r.members, func(m *member) bool {
		return !m.reported || r.loadUnder(without, m)-2*m.noise > moveAbove*m.share
	})
	for _, o := range r.plan().Overrides {
		home := r.byName[without.Owner(o.Partition)]
		if home == nil { // there is no such partition
			delete(r.overrides, o.Partition)
			continue
		}
		p := &r.partitions[o.Partition]
		cooled := p.owner.reported && r.fraction(p.load) <= o.Share/4 && (p.load <= minGain*home.share || home.load+p.load <= moveAbove*home.share)
		redundant := p.owner == home
		mayReturn := (cooled || even) && p.bytes <= maxPartitionBytes
		expired := (redundant || mayReturn) && r.markUnneeded(p.id)
		if expired && (redundant || r.affords(1, p.bytes)) {
			delete(r.overrides, p.id)
			r.move(p, home)
		}
	}
}
