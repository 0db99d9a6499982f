package scenario

import (
	"fmt"
	"sync"
	"time"
)

// The invariants. Each is checked throughout the run, and reported in the result if it breaks.
const (
	InvAgreement = "agreement"
	InvOwnership = "ownership"
	InvFailover  = "failover"
	InvOnce      = "once"
	InvDeadline  = "deadline"
	InvAlive     = "alive"
	InvMoves     = "moves"
	InvLeftover  = "leftovers"
	InvName      = "name"
	InvReach     = "reach"
	InvFlapping  = "flapping"
	InvGrave     = "grave"
	InvBlocked   = "blocked"
	InvAlone     = "alone"
	InvServed    = "served"
	InvState     = "state"
	InvCopies    = "copies"
	InvStop      = "stop"
	InvExpect    = "expectation"
)

// Invariants returns all invariants with their meanings.
func Invariants() []Checked {
	return []Checked{
		{Invariant: InvAgreement, Meaning: "within a bound after the last fault all live nodes route by one table, of exactly them"},
		{Invariant: InvOwnership, Meaning: "no node executes a call for a key that its own table gives to another, but as a takeover"},
		{Invariant: InvFailover, Meaning: "a takeover serves only keys whose owners before it really were in trouble"},
		{Invariant: InvOnce, Meaning: "no call that is not idempotent is executed twice"},
		{Invariant: InvDeadline, Meaning: "every call ends by its deadline"},
		{Invariant: InvAlive, Meaning: "within the bound no live node is missing from a live node's members"},
		{Invariant: InvMoves, Meaning: "keys move only where the members changed, and little more than must; a table is a function of its members"},
		{Invariant: InvLeftover, Meaning: "a process that ended leaves no goroutine and no memory behind"},
		{Invariant: InvName, Meaning: "a second process under a live node's name is refused"},
		{Invariant: InvReach, Meaning: "a node that nobody reaches where it says is not let in"},
		{Invariant: InvFlapping, Meaning: "no table changes once all have had the time to agree after the last fault"},
		{Invariant: InvGrave, Meaning: "a member that left, and that no table has any more, is in none again"},
		{Invariant: InvBlocked, Meaning: "where TCP is blocked, members says that calls do not get through"},
		{Invariant: InvAlone, Meaning: "if some nodes already serve, a new node's first table has one of them"},
		{Invariant: InvServed, Meaning: "no call reaches a node that does not serve its service"},
		{Invariant: InvState, Meaning: "an entity keeps every acknowledged write, unless a later crash or a reported conflict discarded it"},
		{Invariant: InvCopies, Meaning: "at the end each entity has exactly one copy"},
		{Invariant: InvStop, Meaning: "once the faults are over, a node with entities stops without an error"},
		{Invariant: InvExpect, Meaning: "the scenario's own expectations"},
	}
}

// checker counts the checks of each invariant and records those that broke.
type checker struct {
	mu     sync.Mutex
	start  time.Time
	times  map[string]uint64
	broken map[string]*Broken
	order  []string
	first  func(Broken) // called the first time that each invariant breaks; may be nil
}

func newChecker(start time.Time, first func(Broken)) *checker {
	return &checker{start: start, times: map[string]uint64{}, broken: map[string]*Broken{}, first: first}
}

// looked counts a check of an invariant that held.
func (c *checker) looked(invariant string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.times[invariant]++
}

// check counts a check of an invariant, and records that it broke unless ok.
func (c *checker) check(invariant string, ok bool, format string, args ...any) {
	if ok {
		c.looked(invariant)
		return
	}
	c.broke(invariant, format, args...)
}

// broke records that an invariant does not hold.
func (c *checker) broke(invariant, format string, args ...any) {
	c.mu.Lock()
	c.times[invariant]++
	b := c.broken[invariant]
	if b != nil {
		b.Count++
		c.mu.Unlock()
		return
	}
	b = &Broken{Invariant: invariant, AtS: time.Since(c.start).Seconds(), Detail: fmt.Sprintf(format, args...), Count: 1}
	c.broken[invariant] = b
	c.order = append(c.order, invariant)
	first := *b
	c.mu.Unlock()
	if c.first != nil {
		c.first(first)
	}
}

// report returns the broken invariants, in the order in which they first broke, and the number of
// checks of each.
func (c *checker) report() (broken []Broken, checked []Checked) {
	c.mu.Lock()
	defer c.mu.Unlock()
	broken = []Broken{}
	for _, name := range c.order {
		broken = append(broken, *c.broken[name])
	}
	for _, inv := range Invariants() {
		inv.Times = c.times[inv.Invariant]
		checked = append(checked, inv)
	}
	return broken, checked
}
