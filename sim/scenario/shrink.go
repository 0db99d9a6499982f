package scenario

import (
	"context"
	"reflect"
	"slices"
	"time"
)

// Runner runs a scenario for Shrink, in this process or in another.
type Runner func(ctx context.Context, s *Scenario) (*Result, error)

// shrinkTries is how many consecutive runs of a candidate must violate the invariant. Native runs
// are not fully deterministic, and the result must fail reliably.
const shrinkTries = 3

// confirmTries is how many more runs of the final candidate must violate the invariant, or Shrink
// falls back on the previous one. Some flaky candidates fail shrinkTries times by chance.
const confirmTries = 4

// Shrink minimizes a scenario while it still violates the invariant. It tries no load first, then
// fewer faults, options and nodes, less load and a shorter script. If ctx is done, Shrink returns the smallest scenario found so far.
func Shrink(ctx context.Context, s *Scenario, invariant string, run Runner) *Scenario {
	best := s.clone()
	accepted := []*Scenario{best}
	violates := func(c *Scenario, tries int) bool {
		if c.Validate() != nil {
			return false
		}
		for range tries {
			r, err := run(ctx, c)
			if err != nil || !r.Violated(invariant) {
				return false
			}
		}
		return true
	}
	accept := func(c *Scenario) bool {
		// A step may change nothing, and to accept its result would start another round.
		if ctx.Err() != nil || reflect.DeepEqual(c, best) || !violates(c, shrinkTries) {
			return false
		}
		best = c
		accepted = append(accepted, c)
		return true
	}
	if c := best.clone(); dropLoad(c) { // calls take most of the time of a run
		accept(c)
	}
	for smaller := true; smaller && ctx.Err() == nil; {
		fewerFaults := shrinkList(&best, func(s *Scenario) *[]Fault { return &s.Timeline }, accept)
		fewerOptions := shrinkList(&best, func(s *Scenario) *[]string { return &s.Options }, accept)
		smaller = fewerFaults || fewerOptions
		for _, step := range shrinkSteps() {
			c := best.clone()
			if step(c) && accept(c) {
				smaller = true
			}
		}
		smaller = smaller || slices.ContainsFunc(best.singleFaults(), accept)
	}
	for len(accepted) > 1 && ctx.Err() == nil && !violates(accepted[len(accepted)-1], confirmTries) {
		accepted = accepted[:len(accepted)-1]
	}
	return accepted[len(accepted)-1]
}

// shrinkList offers accept copies of *best with a shorter list: half of its entries removed at a time,
// then a quarter, down to single ones. accept updates *best. smaller reports whether it ever did.
func shrinkList[T any](best **Scenario, listOf func(*Scenario) *[]T, accept func(*Scenario) bool) (smaller bool) {
	for size := (len(*listOf(*best)) + 1) / 2; size > 0; size /= 2 {
		for at := 0; at < len(*listOf(*best)); {
			c := (*best).clone()
			list := listOf(c)
			*list = slices.Delete(*list, at, min(at+size, len(*list)))
			if accept(c) {
				smaller = true
				continue
			}
			at += size
		}
	}
	return smaller
}

// shrinkSteps returns the other reductions. Each reports whether it has changed the scenario.
func shrinkSteps() []func(*Scenario) bool {
	return []func(*Scenario) bool{
		func(s *Scenario) bool { // no clients
			had := s.Workload.Clients > 0
			s.Workload.Clients = 0
			return had
		},
		func(s *Scenario) bool { // perfect links
			had := s.Link != Link{}
			s.Link = Link{}
			return had
		},
		func(s *Scenario) bool { // one node less
			s.Nodes--
			return s.Nodes >= 2 && !s.ofTest
		},
		func(s *Scenario) bool { // half the load
			s.Workload.Rate = float64(int(s.Workload.Rate / 2))
			return s.Workload.Rate >= 10
		},
		dropLoad,
		func(s *Scenario) bool { return s.dropLastJoin(false) },
		func(s *Scenario) bool { return s.dropLastJoin(true) },
		func(s *Scenario) bool { // one node instead of a rolling restart
			i := slices.IndexFunc(s.Timeline, func(f Fault) bool { return f.Do == "stop" && f.Each > 0 })
			if i >= 0 {
				s.Timeline[i].Nodes = Nodes{"0"}
				s.Timeline[i].Each = 0
			}
			return i >= 0
		},
		func(s *Scenario) bool { // earlier
			first := s.Duration
			for _, f := range s.Timeline {
				first = min(first, f.At)
			}
			if first < Duration(2*time.Second) {
				return false
			}
			by := first - Duration(time.Second)
			for i := range s.Timeline {
				s.Timeline[i].At -= by
			}
			if !s.ofTest {
				s.Duration -= by
			}
			return true
		},
		func(s *Scenario) bool { // shorter
			last := Duration(time.Second)
			for _, f := range s.Timeline {
				last = max(last, s.endOf(f))
			}
			shorter := last + Duration(2*time.Second)
			less := shorter < s.Duration
			s.Duration = min(s.Duration, shorter)
			return less && !s.ofTest // A test may require some number of operations, and would never pass the saved schedule.
		},
	}
}

// dropLoad removes the calls and reports whether there were any. Entities and their initial writes
// are kept, and so is the shop.
func dropLoad(s *Scenario) bool {
	had := s.Workload.Rate > 0
	if s.Workload.Rate = 0; !s.Workload.Entities && s.Workload.Shop == 0 {
		s.Workload = Workload{}
	}
	return had
}

// singleFaults returns copies of a test's schedule that have only one of its faults, on each initial node in turn. A fault may
// need to hit the node with a certain role, such as the holder of a lock, and the other faults only decide which node that is.
func (s *Scenario) singleFaults() (candidates []*Scenario) {
	const maxCandidates = 50
	if !s.ofTest || len(s.Timeline) < 2 {
		return nil
	}
	for _, f := range slices.Backward(s.Timeline) {
		if hitsOneNode := len(f.Nodes) == 1 && len(f.To) == 0 && f.Each == 0; !hitsOneNode {
			continue
		}
		for _, at := range []Duration{Duration(time.Second), f.At} { // At one of the times, no node may have the role.
			for i := range s.Nodes {
				c := s.clone()
				f.At = at
				f.Nodes = nodesOf([]int{i})
				c.Timeline = []Fault{f}
				candidates = append(candidates, c)
			}
		}
	}
	return candidates[:min(len(candidates), maxCandidates)]
}

// dropLastJoin removes the last node that joins in a test, and reports whether there was one. Later faults may name that node,
// so to remove only its join would make them invalid. With substitute, the last initial node gets those faults in place of its own.
func (s *Scenario) dropLastJoin(substitute bool) bool {
	join := len(s.Timeline) - 1
	for join >= 0 && s.Timeline[join].Do != "add" {
		join--
	}
	if !s.ofTest || join < 0 || s.Timeline[join].Count != 1 {
		return false
	}
	joined := s.nodesBefore(s.Duration+1) - 1
	rename := func(nodes Nodes) Nodes {
		indices, _ := nodes.resolve(s.Nodes, joined+1, nil, nil) // The schedule is valid.
		if substitute {
			indices = slices.DeleteFunc(indices, func(i int) bool { return i == s.Nodes-1 })
			if slices.Contains(indices, joined) {
				indices = append(indices, s.Nodes-1)
			}
		}
		return nodesOf(slices.DeleteFunc(indices, func(i int) bool { return i == joined }))
	}
	kept := slices.Clone(s.Timeline[:join])
	for _, f := range s.Timeline[join+1:] {
		hadTo := len(f.To) > 0
		f.Nodes = rename(f.Nodes)
		f.To = rename(f.To)
		if len(f.Nodes) > 0 && hadTo == (len(f.To) > 0) {
			kept = append(kept, f)
		}
	}
	s.Timeline = kept
	return true
}

// clone copies s, including the slices that Shrink modifies.
func (s *Scenario) clone() *Scenario {
	c := *s
	c.Timeline = slices.Clone(s.Timeline)
	c.Options = slices.Clone(s.Options)
	c.Links = slices.Clone(s.Links)
	return &c
}
