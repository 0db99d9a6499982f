package rebalance

import (
	"cmp"
	"math"
	"slices"
)

// A member's speed is the fraction of its weight's load that it should get, if it is slower than the others.
//
// Handler times alone cannot tell a slow machine from a queue, which grows steeply with the load. So a speed falls in
// steps, and each step needs the member to be slow at the load that the previous one has left it.
const (
	// A member is slow if its calls take this many times longer than usual, or if it sheds this fraction of them and
	// several times more than usual.
	slowAbove     = 2.5
	shedAbove     = 0.03
	shedVersusAll = 3
	// A member regains no load while its calls take this many times longer than usual.
	recoveredBelow = 1.5
	// A member whose calls take this fraction of the usual time has room to spare.
	fastBelow = 0.5
	// minVotes is how many partitions must agree. With fewer, an expensive one would look like a slow machine.
	minVotes = 10
	// minHandlerSeconds per second is the least work that is worth moving off a slow member.
	minHandlerSeconds = 0.25

	// A slow member's load falls by trialStep until it is clearly below the usual load, and then by fullStep.
	trialAbove = 0.9
	trialStep  = 0.8
	fullStep   = 0.5
	// minSpeed leaves a member enough calls to show that it has recovered.
	minSpeed = 0.1

	// speedTolerance is the factor by which a measurement must differ from a speed to change it.
	speedTolerance = 1.2
	// speedMemory is for how many rounds a speed stays without evidence. After that, it grows by speedTolerance in
	// each round.
	speedMemory = 20
)

// speed is what the planner remembers of a slow member.
type speed struct {
	factor      float64 // from minSpeed to 1
	unconfirmed int     // rounds since a report last supported it
}

// pace compares a member with the median member on its side of the rollout.
type pace struct {
	load        float64 // per weight
	time        float64 // of a call; 1 if that is not known
	takesLonger bool    // time exceeds slowAbove by more than the partitions differ from each other
	sheds       bool    // it sheds far more calls
	busy        bool    // see minHandlerSeconds
}

// next returns the speed after a round with the pace p, and whether the member must lose load now.
func (s speed) next(p pace) (_ speed, relieve bool) {
	mayBeQueueing := p.load >= 1 || s.factor == 1 && p.load > trialAbove
	step := fullStep
	if mayBeQueueing {
		step = trialStep
	}
	target := 1.0
	switch slowerThanKnown := speedTolerance/p.time < s.factor; {
	case p.takesLonger && p.busy && slowerThanKnown:
		target = max(1/p.time, step*p.load, minSpeed)
	case p.sheds:
		target = max(trialStep*p.load, minSpeed)
	}

	switch {
	case target < 1:
		return speed{factor: min(target, s.factor)}, true
	case p.time > recoveredBelow:
		return speed{factor: s.factor}, false
	case s.unconfirmed >= speedMemory || p.time < fastBelow:
		s.factor = min(s.factor*speedTolerance, 1)
	}
	s.unconfirmed++
	return s, false
}

// estimateSpeeds sets the capacities on one side of the rollout, and records the speeds that are below 1.
func (m *model) estimateSpeeds(in *Input, canary bool) {
	side := slices.DeleteFunc(slices.Clone(m.members), func(one *member) bool { return one.canary != canary || !one.reported })
	var loads, logTimes, sheds []float64
	for _, one := range side {
		r := in.Reports[one.Name]
		loads = append(loads, one.load/one.Weight)
		sheds = append(sheds, r.Shed)
		if r.Timed >= minVotes {
			logTimes = append(logTimes, r.LogTime)
		}
	}
	usualLoad := lowerMedian(loads)
	usualLogTime := lowerMedian(logTimes)
	usualShed := lowerMedian(sheds)

	for _, one := range side {
		r := in.Reports[one.Name]
		load := one.load / one.Weight
		reference := usualLoad
		if len(side) == 2 && load == usualLoad { // it would be compared with itself
			reference = slices.Max(loads)
		}
		p := pace{load: load / cmp.Or(reference, 1), time: 1}
		p.sheds = r.Shedding >= minVotes && r.Shed > shedAbove+shedVersusAll*usualShed
		p.busy = r.handlerSeconds() >= minHandlerSeconds
		if r.Timed >= minVotes {
			stdError := r.LogTimeDeviation / math.Sqrt(float64(r.Timed))
			p.time = math.Exp(r.LogTime - usualLogTime)
			p.takesLonger = p.time/math.Exp(3*stdError) > slowAbove
		}
		s := cmp.Or(in.History.speeds[one.Name], speed{factor: 1})
		s, one.tooSlow = s.next(p)
		one.capacity = one.Weight * s.factor
		if s.factor < 1 {
			m.speeds[one.Name] = s
		}
	}
}

// lowerMedian sorts values. It returns 0 if there are none.
func lowerMedian(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[(len(values)-1)/2]
}
