package scenario

import (
	"math"
	"slices"
	"time"
)

// rejoinTime is about how long a node takes to be back after its fault.
const rejoinTime = 2 * time.Second

// mostDown returns the largest number of nodes that a test's timeline has down at once. All others then run, and reach each
// other. A node counts until rejoinTime after its fault. The scenario must be valid.
func (s *Scenario) mostDown() (most int) {
	events, _ := s.events(s.population())
	upAt := map[int]time.Duration{}
	for i := range events {
		ev := &events[i]
		until := ev.Until + rejoinTime
		if ev.IsPermanent() {
			until = math.MaxInt64
		}
		for _, node := range s.downBy(ev) {
			upAt[node] = max(upAt[node], ev.At+rejoinTime, until)
		}
		down := 0
		for _, at := range upAt {
			if at > ev.At {
				down++
			}
		}
		most = max(most, down)
	}
	return most
}

// downBy returns the nodes that an event stops, pauses or cuts off. Of a link, that is one end. Of a partition, it is the smaller side.
func (s *Scenario) downBy(ev *Event) []int {
	switch ev.Do {
	case "crash", "power-off", "stop", "restart", "move", Pause, Cut, Sidecar, "isolate":
		return ev.Nodes
	case "link":
		if link := ev.Fault.Link; link.NoUDP || link.FiltersTCP() {
			return ev.Nodes
		}
	case Partition:
		others := ev.To
		if len(others) == 0 {
			// A node that joins at the same instant may be on the other side.
			for i := range s.nodesBefore(Duration(ev.At) + 1) {
				if !slices.Contains(ev.Nodes, i) {
					others = append(others, i)
				}
			}
		}
		if len(others) < len(ev.Nodes) {
			return others
		}
		return ev.Nodes
	}
	return nil
}
