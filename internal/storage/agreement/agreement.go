// Package agreement decides whether a node may serve by its storage settings, given those that the other
// members have announced. It is pure.
//
// A subject is the id of the store, or the storage class of one kind. A node announces its value only
// if no member has announced another. So a misconfigured node that joins disturbs nobody, and if two
// values were announced nonetheless, as during a network partition, both sides refuse.
package agreement

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Subject is one node's position on one subject. Its zero value has announced nothing.
//
// Invariant: once announced, the value stays announced, because the node may have acknowledged writes
// under it.
type Subject struct {
	Announced bool
	// Opponents are the values of the members that disagree, by name. The node must refuse unless it is empty.
	Opponents map[string]uint64
	// outvoted means that Opponents were the larger side. They then count even after they have vanished:
	// a misconfigured node must not take over because the others are restarting or cut off.
	outvoted bool
}

// Observe updates s. own is the node's value, which must not change once it is announced. It is 0 while
// the node has none. others holds the values that the other live members have announced, by name.
func (s *Subject) Observe(own uint64, others map[string]uint64) {
	opponents, allies := make(map[string]uint64), 0
	if s.Announced {
		allies++
	}
	for name, value := range others {
		if value != own {
			opponents[name] = value
			continue
		}
		allies++
		if _, converted := s.Opponents[name]; converted {
			s.outvoted = false
		}
	}
	if s.outvoted && len(opponents) == 0 {
		return
	}
	s.Opponents, s.outvoted = opponents, own != 0 && (s.outvoted || len(opponents) > allies)
	s.Announced = s.Announced || own != 0 && len(opponents) == 0
}

// maxNames limits the members that Describe names.
const maxNames = 3

// Describe returns a text such as "X on a, b, and Y on c" for the opponents. format describes a value.
func (s *Subject) Describe(format func(value uint64) string) string {
	var sides []string
	for _, value := range slices.Compact(slices.Sorted(maps.Values(s.Opponents))) {
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Opponents)), func(name string) bool { return s.Opponents[name] != value })
		list := strings.Join(names[:min(len(names), maxNames)], ", ")
		if len(names) > maxNames {
			list += fmt.Sprintf(" and %d more", len(names)-maxNames)
		}
		sides = append(sides, format(value)+" on "+list)
	}
	return strings.Join(sides, ", and ")
}
