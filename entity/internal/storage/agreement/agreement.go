// Package agreement decides whether a node may serve by its storage settings, given those that the other
// members have announced. Storage is the node's layer above the mesh, and Setting has its pure decisions.
//
// A setting is the id of the store, or the storage class of one kind. A node announces its value only
// if no member has announced another; otherwise it objects. So a misconfigured node that joins disturbs
// nobody. If two values were announced nonetheless, as during a network partition, both sides refuse. So
// does a side that has more objectors than members, such as a misconfigured node that has started first.
package agreement

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Setting is one node's position on one setting. Its zero value has announced nothing.
//
// Invariant: once announced, the value stays announced, because the node may have acknowledged writes
// under it.
type Setting struct {
	Announced bool
	// Conflicts are the values of the members that disagree, by name. The node must refuse unless it is empty.
	Conflicts map[string]uint64
	// Gone means that Conflicts have vanished, but were the larger side. They still count, because a
	// misconfigured node must not take over while the others are restarting or cut off.
	Gone bool

	largest map[string]uint64 // the most Conflicts at one time, since there were none
}

// Observe updates s. own is the node's value, which must not change once it is announced. It is 0 while
// the node has none. others holds the values that the other live members have announced, by name, and 0
// for those that object.
func (s *Setting) Observe(own uint64, others map[string]uint64) {
	conflicts := make(map[string]uint64)
	objectors := make(map[string]uint64)
	agreeing := 1
	for name, value := range others {
		switch _, conflicted := s.largest[name]; {
		case value == 0:
			objectors[name] = 0
		case value != own:
			conflicts[name] = value
		case conflicted: // an operator has decided for this value
			s.largest = nil
			fallthrough
		default:
			agreeing++
		}
	}
	if !s.Announced {
		agreeing += len(objectors)
	} else if len(objectors) > agreeing {
		maps.Copy(conflicts, objectors)
	}
	if own != 0 && len(conflicts) >= len(s.largest) {
		s.largest = conflicts
	}
	s.Gone = len(conflicts) == 0 && (len(s.largest) > agreeing || len(s.largest) == agreeing && !s.Announced)
	if s.Conflicts = conflicts; s.Gone {
		s.Conflicts = s.largest
	} else if len(conflicts) == 0 {
		s.largest = nil
		s.Announced = s.Announced || own != 0
	}
}

// Objects reports whether the node has a value, but cannot announce it.
func (s *Setting) Objects() bool { return !s.Announced && len(s.largest) > 0 }

// maxNames limits the members that Describe names.
const maxNames = 3

// Describe returns a text such as "X on a, b, and Y on c" for the conflicts. format describes a value.
func (s *Setting) Describe(format func(value uint64) string) string {
	var sides []string
	for _, value := range slices.Compact(slices.Sorted(maps.Values(s.Conflicts))) {
		names := slices.DeleteFunc(slices.Sorted(maps.Keys(s.Conflicts)), func(name string) bool { return s.Conflicts[name] != value })
		list := strings.Join(names[:min(len(names), maxNames)], ", ")
		if len(names) > maxNames {
			list += fmt.Sprintf(" and %d more", len(names)-maxNames)
		}
		if value == 0 {
			sides = append(sides, "different on "+list)
		} else {
			sides = append(sides, format(value)+" on "+list)
		}
	}
	return strings.Join(sides, ", and ")
}
