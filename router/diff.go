package router

import (
	"errors"
	"fmt"
	"slices"
)

// errPartitionsDiffer means that two tables have different partition counts and cannot be compared.
var errPartitionsDiffer = errors.New("router: tables have different numbers of partitions")

// Move is a partition whose primary owner changed. From is empty if the partition had no owner
// before, and To if it has none now. They are never equal.
type Move struct {
	Partition uint32
	From, To  string
}

// Moves is a list of moves in ascending order of partition.
type Moves []Move

// Diff returns the partitions whose primary owner differs between old and t. A nil old stands for a
// table without members, in which no partition has an owner. The caller owns the slice.
//
// Diff fails if the tables have different numbers of partitions. In that case every key may have
// moved.
func (t *Table) Diff(old *Table) (Moves, error) {
	if old == nil {
		old = &Table{params: t.params}
		old.placed.Store(&placement{})
	}
	if t.params.Partitions != old.params.Partitions {
		return nil, fmt.Errorf("%w: %d, before %d", errPartitionsDiffer, t.params.Partitions, old.params.Partitions)
	}
	kept := t.indexOf(old.members)
	was := old.place().primary
	is := t.place().primary
	moved := func(p uint32) bool {
		if len(is) == 0 || len(was) == 0 {
			return len(is) != len(was)
		}
		return kept[was[p]] != int(is[p])
	}
	n := 0 // count first, so that the slice is allocated once
	for p := range t.params.Partitions {
		if moved(p) {
			n++
		}
	}
	moves := slices.Grow(Moves(nil), n)
	for p := uint32(0); len(moves) < n; p++ {
		if moved(p) {
			moves = append(moves, Move{Partition: p, From: old.Owner(p), To: t.Owner(p)})
		}
	}
	return moves, nil
}

// indexOf returns, for each member of another table, its index in t, or -1 if it is not in t.
func (t *Table) indexOf(members []Member) []int {
	index := make([]int, len(members))
	for i, m := range members {
		index[i] = -1
		if at, ok := t.find(m.Name); ok {
			index[i] = at
		}
	}
	return index
}

// Gained returns the partitions that moved to the named member, in ascending order. The caller owns
// the slice.
func (m Moves) Gained(name string) []uint32 {
	var gained []uint32
	for _, move := range m {
		if move.To == name {
			gained = append(gained, move.Partition)
		}
	}
	return gained
}

// Lost returns the partitions that moved away from the named member, in ascending order. The caller
// owns the slice.
func (m Moves) Lost(name string) []uint32 {
	var lost []uint32
	for _, move := range m {
		if move.From == name {
			lost = append(lost, move.Partition)
		}
	}
	return lost
}
