package runner

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/sim/scenario"
)

// The names of the invariants, as they appear in results. An Entities checks the exported ones.
const (
	invAgreement      = "tables-converge"
	invOwnership      = "only-owners-serve"
	invFailover       = "failover-needs-a-fault"
	AtMostOnce        = "at-most-once"
	invDeadline       = "calls-meet-deadlines"
	invAlive          = "live-members-listed"
	invMoves          = "few-partitions-move"
	invLeaks          = "no-leaks"
	invName           = "duplicate-name-rejected"
	invReach          = "unreachable-node-rejected"
	invFlapping       = "tables-stay-stable"
	invNoResurrection = "departed-members-stay-gone"
	invBlocked        = "blocked-tcp-reported"
	invFirstTable     = "no-second-cluster"
	invServed         = "only-servers-called"
	WritesSurvive     = "writes-survive"
	OneCopy           = "one-copy-per-entity"
	StopsCleanly      = "nodes-stop-cleanly"
	invExpect         = "expectations-met"
)

func invariants() []scenario.CheckCount {
	return []scenario.CheckCount{
		{Invariant: invAgreement, Meaning: "after the last fault, all live nodes converge in time on one table that contains exactly them, and on each service's table, plan and rollout"},
		{Invariant: invOwnership, Meaning: "a node executes calls only for keys that it owns in its own table, except in a failover"},
		{Invariant: invFailover, Meaning: "a fallback owner serves a key only if the preferred owners were faulty"},
		{Invariant: AtMostOnce, Meaning: "no call that is not idempotent is executed twice"},
		{Invariant: invDeadline, Meaning: "every call returns by its deadline"},
		{Invariant: invAlive, Meaning: "after the convergence timeout, every live node lists every other live node"},
		{Invariant: invMoves, Meaning: "a membership change moves few more partitions than necessary; a table depends only on its members, plan and rollout"},
		{Invariant: invLeaks, Meaning: "an exited process leaks no goroutines and no memory"},
		{Invariant: invName, Meaning: "a second process with the name of a live node is rejected"},
		{Invariant: invReach, Meaning: "a node that is unreachable at its advertised address is rejected"},
		{Invariant: invFlapping, Meaning: "no table changes later than the convergence timeout after the last fault"},
		{Invariant: invNoResurrection, Meaning: "a member that left and was removed from all tables does not reappear"},
		{Invariant: invBlocked, Meaning: "the member list reports peers to which TCP is blocked"},
		{Invariant: invFirstTable, Meaning: "if some nodes already serve, a new node's first table has one of them"},
		{Invariant: invServed, Meaning: "no call reaches a node that does not serve its service"},
		{Invariant: WritesSurvive, Meaning: "an entity keeps every acknowledged write, unless a reported conflict, a forced recovery or, in memory, a later crash discarded it"},
		{Invariant: OneCopy, Meaning: "at the end each entity has exactly one copy"},
		{Invariant: StopsCleanly, Meaning: "once the faults are over, a node with entities stops without an error"},
		{Invariant: invExpect, Meaning: "the scenario's own expectations"},
	}
}

// checker counts the checks of each invariant and records the violations.
type checker struct {
	mu     sync.Mutex
	start  time.Time
	times  map[string]uint64
	broken []scenario.Violation     // in order of first violation
	first  func(scenario.Violation) // called for the first violation of each invariant
}

func (c *checker) pass(invariant string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.times[invariant]++
}

// check counts a check of an invariant, and records a violation unless ok.
func (c *checker) check(invariant string, ok bool, format string, args ...any) {
	if ok {
		c.pass(invariant)
		return
	}
	c.fail(invariant, format, args...)
}

func (c *checker) fail(invariant, format string, args ...any) {
	c.mu.Lock()
	c.times[invariant]++
	if i := slices.IndexFunc(c.broken, func(b scenario.Violation) bool { return b.Invariant == invariant }); i >= 0 {
		c.broken[i].Count++
		c.mu.Unlock()
		return
	}
	first := scenario.Violation{Invariant: invariant, AtS: time.Since(c.start).Seconds(), Detail: fmt.Sprintf(format, args...), Count: 1}
	c.broken = append(c.broken, first)
	c.mu.Unlock()
	c.first(first)
}

// report returns the violated invariants in order of first violation, and the number of checks of
// each invariant.
func (c *checker) report(invariants []scenario.CheckCount) (broken []scenario.Violation, checked []scenario.CheckCount) {
	c.mu.Lock()
	defer c.mu.Unlock()
	broken = append([]scenario.Violation{}, c.broken...)
	for _, inv := range invariants {
		inv.Times = c.times[inv.Invariant]
		checked = append(checked, inv)
	}
	return broken, checked
}
