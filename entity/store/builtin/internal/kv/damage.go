package kv

import (
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/meshnode/meshnode/internal/disk"
)

// corruption is the value of a panic that a damaged file has caused.
type corruption string

// blameFile marks a panic as corruption. Defer it around bbolt, which trusts its pages.
func blameFile() {
	if cause := recover(); cause != nil {
		panic(corruption(fmt.Sprint(cause)))
	}
}

// PanicError is the error of Guard after a bug. It says nothing about the file.
type PanicError struct {
	Cause any
	Stack []byte
}

func (e *PanicError) Error() string { return fmt.Sprint("a bug in meshnode: ", e.Cause) }

// Guard calls f, and converts a panic into an error. That wraps disk.ErrCorrupt if the file has caused it, and is otherwise
// a *PanicError. A truncated or unreadable file causes a memory fault, because bbolt maps it.
func Guard(f func() error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case corruption, interface{ Addr() uintptr }:
			err = fmt.Errorf("%w: %v", disk.ErrCorrupt, cause)
		default:
			err = &PanicError{Cause: cause, Stack: debug.Stack()}
		}
	}()
	return f()
}

// ErrDigest means that items of a file are missing or outdated, and that nothing tells which.
var ErrDigest = fmt.Errorf("%w: items are missing or outdated", disk.ErrCorrupt)

// Gap is a range of keys whose items a file has lost. To is not part of it.
type Gap struct {
	From, To string
	// If only one item's value is damaged, Checksums are that value's stored and actual one. One of them is likely right.
	Checksums [2]uint32
}

// Everything covers all items.
func Everything() Gap { return Gap{From: "\x01", To: "\xff"} }

// Contains reports whether the key is in the range.
func (g Gap) Contains(key string) bool { return g.From <= key && key < g.To }

// Clip returns the part of g that is within other, and whether there is any.
func (g Gap) Clip(other Gap) (_ Gap, ok bool) {
	g.From = max(g.From, other.From)
	g.To = min(g.To, other.To)
	return g, g.From < g.To
}

// IsOneItem reports whether g has only the key From.
func (g Gap) IsOneItem() bool { return g.To == g.From+"\x00" }

// MatchesLostItem reports whether an item from another file is the very one that g has lost.
func (g Gap) MatchesLostItem(it Item) bool {
	stored := new(arena).seal(nil, it.Value, it.Expires)
	return g.IsOneItem() && it.Key == g.From && slices.Contains(g.Checksums[:], checksum(stored[checksumsSize:]))
}

// trial records how to undo the writes of Try.
type trial struct {
	avoid    []Gap
	previous map[string]Item // in the active memtable; without a Key if it had none
}

// touch panics if the key is to be avoided. t may be nil.
func (t *trial) touch(key string) {
	if t != nil && slices.ContainsFunc(t.avoid, func(g Gap) bool { return g.Contains(key) }) {
		panic(corruption("an item is damaged in one of the copies"))
	}
}

// Try calls f under Guard, as if the file also had the gaps in avoid. It then undoes the writes of f.
func (db *DB) Try(avoid []Gap, f func() error) error {
	db.trial = &trial{avoid: avoid, previous: map[string]Item{}}
	size := db.bytes
	err := Guard(f)
	for key, it := range db.trial.previous {
		if it.Key == "" {
			db.active.forget(key)
		} else {
			db.active.put(it)
		}
	}
	db.trial = nil
	db.bytes = size
	return err
}
