package handoff

import (
	"fmt"
	"slices"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/router"
)

// traffic counts what the drivers would send. Each push and each query is a request and a reply.
type traffic struct{ moved, created, pushes, queries int }

func (t traffic) messages() int { return 2 * (t.pushes + t.queries) }

type delivery struct {
	to string
	event
}

// countingCluster runs machines on a network without faults, on which every message takes one tick.
// Local operations take no time.
type countingCluster struct {
	traffic
	names    []string
	machines map[string]*machine
	inFlight []delivery
	batched  map[[2]string]int    // copies in this tick, by sender and receiver
	asked    map[[2]string]uint64 // the latest round, by asker and member
}

func (c *countingCluster) step(name string, e event) {
	m := c.machines[name]
	for _, a := range m.step(e) {
		switch a := a.(type) {
		case closeGate:
			c.step(name, drained(a))
		case dropCopy:
			c.moved++
			c.step(name, dropped(a))
		case importCopy:
			if a.id == 0 {
				c.created++
			}
			c.step(name, imported{a.partition, true})
		case sendCopy:
			pair := [2]string{name, a.peer.Name}
			if c.batched[pair]++; c.batched[pair]%batchPartitions == 1 {
				c.pushes++
			}
			c.inFlight = append(c.inFlight, delivery{a.peer.Name, copyReceived{transfer{m.self, a.partition, a.id}}})
		case sendOutcome:
			c.inFlight = append(c.inFlight, delivery{a.peer.Name, sent{a.partition, a.outcome}})
		case sendQuery:
			if pair := [2]string{name, a.to.Name}; c.asked[pair] != a.round { // as in Driver.queryLocked
				c.asked[pair] = a.round
				c.queries++
				c.inFlight = append(c.inFlight, delivery{a.to.Name, queryReceived{m.self, a.query}})
			}
		case sendAnswer:
			c.inFlight = append(c.inFlight, delivery{a.to.Name, answerReceived{m.self, a.answer}})
		}
	}
}

func (c *countingCluster) fireTimers() {
	for _, name := range c.names {
		if c.machines[name].timerSet {
			c.step(name, timerFired{})
		}
	}
}

// countTraffic returns the traffic after all nodes get a new view at the same moment. If the
// transfers are slow, each timer fires once before the first copy arrives.
func countTraffic(t *testing.T, before, after view, slow bool) traffic {
	c := &countingCluster{machines: map[string]*machine{}, batched: map[[2]string]int{}, asked: map[[2]string]uint64{}}
	for _, member := range after.members {
		c.names, c.machines[member.Name] = append(c.names, member.Name), settledMachine(member, router.DefaultPartitions, before)
		c.step(member.Name, viewChanged{after})
	}
	if slow {
		c.fireTimers()
	}
	for len(c.inFlight) > 0 {
		tick := c.inFlight
		c.inFlight = nil
		clear(c.batched)
		for _, d := range tick {
			c.step(d.to, d.event)
		}
	}
	for name, m := range c.machines {
		for p, s := range m.partitions {
			if owns := m.owns(uint32(p)); owns && s.phase != open || !owns && s.phase != absent {
				t.Fatalf("partition %d is %s at %s, and its owner is %s", p, phaseNames[s.phase], name, after.owner(uint32(p)))
			}
		}
	}
	return c.traffic
}

// routedView returns the view of n nodes with a real table.
func routedView(t *testing.T, n int) view {
	var processes []Process
	var members []router.Member
	for i := range n {
		name := fmt.Sprintf("node-%04d", i)
		processes, members = append(processes, Process{name, 1}), append(members, router.Member{Name: name})
	}
	table, err := router.New(members, router.Params{})
	if err != nil {
		t.Fatal(err)
	}
	return newView(processes, table.Owner)
}

// TestMessageCounts prints the messages with which one service handles a join to a cluster, and a
// crash in it:
//
//	go test -tags long -run TestMessageCounts -v ./node/internal/handoff
//
// The copies for one peer share a push, up to batchPartitions. That is the driver's minimum: it
// needs more if a push exceeds messageBytes, exports are slow, or its workers split the queue.
func TestMessageCounts(t *testing.T) {
	sizes := testkit.Size([]int{10, 100}, []int{10, 100, 1000})
	if raceEnabled() {
		sizes = sizes[:1]
	}
	report := "\nnodes  event       moved  created  pushes  queries  messages"
	for _, n := range sizes {
		before := routedView(t, n)
		for _, change := range []struct {
			name  string
			after view
			slow  bool
		}{{"join", routedView(t, n+1), false}, {"slow join", routedView(t, n+1), true}, {"crash", routedView(t, n-1), false}} {
			got := countTraffic(t, before, change.after, change.slow)
			report += fmt.Sprintf("\n%5d  %-9s %7d %8d %7d %8d %9d", n, change.name, got.moved, got.created, got.pushes, got.queries, got.messages())
			if want := trafficLimit(before, change.after, change.slow); got.moved != want.moved || got.created != want.created || got.queries > want.queries {
				t.Errorf("%s with %d nodes: %+v, want %+v with at most that many queries", change.name, n, got, want)
			}
		}
	}
	t.Log(report)
}

// trafficLimit derives the traffic from the tables: each partition moves or is created once, and
// each node that gains some has at most one confirmation. A fast join needs none.
func trafficLimit(before, after view, slow bool) (limit traffic) {
	var gainers []string
	for p := range uint32(router.DefaultPartitions) {
		from, to := before.owner(p), after.owner(p)
		if from == to {
			continue
		}
		if _, alive := after.find(from); alive {
			limit.moved++
		} else {
			limit.created++
		}
		if !slices.Contains(gainers, to) {
			gainers = append(gainers, to)
		}
	}
	if slow || limit.created > 0 {
		limit.queries = 2 * len(gainers) * (len(after.members) - 1)
	}
	return limit
}
