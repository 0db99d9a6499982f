package roster

import (
	"cmp"
	"encoding/binary"
	"maps"
	"slices"
	"sync"
	"time"
)

// Limits on the tombstones that a node stores, and on those that it sends in a join.
const (
	tombstoneTTL      = 24 * time.Hour
	maxTombstones     = 4096
	maxTombstonesSent = 256
)

// Tombstones holds the boot ids of processes that have left. memberlist forgets them after about
// half a minute, so a node that was paused or partitioned for longer would otherwise revive them.
// The zero value is empty.
//
// A process that was declared dead while draining also gets a tombstone. If it was only paused, it
// may return to finish draining, but not to serve.
//
// Invariant: there are at most maxTombstones, and none was older than tombstoneTTL when added.
type Tombstones struct {
	mu   sync.Mutex
	left map[uint64]time.Time // when each process left, by boot id
}

// Add records that the process with this boot id left at the time at, unless that is more than
// tombstoneTTL before now. It reports whether it added a tombstone.
func (t *Tombstones) Add(now, at time.Time, boot uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if _, ok := t.left[boot]; ok || boot == 0 || now.Sub(at) > tombstoneTTL {
		return false
	}
	if len(t.left) >= maxTombstones {
		t.evictLocked(now)
	}
	if t.left == nil {
		t.left = map[uint64]time.Time{}
	}
	t.left[boot] = at
	return true
}

// evictLocked removes the expired entries or, if there are none, the oldest one.
func (t *Tombstones) evictLocked(now time.Time) {
	var oldest uint64
	for boot, at := range t.left {
		if now.Sub(at) > tombstoneTTL {
			delete(t.left, boot)
		} else if first := t.left[oldest]; oldest == 0 || at.Before(first) || at.Equal(first) && boot < oldest {
			oldest = boot
		}
	}
	if len(t.left) >= maxTombstones {
		delete(t.left, oldest)
	}
}

// Any reports whether there are any tombstones, including expired ones that are not evicted yet.
func (t *Tombstones) Any() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.left) > 0
}

// Has reports whether boot has a tombstone. An expired one counts until it is evicted.
func (t *Tombstones) Has(boot uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.left[boot]
	return ok
}

// The encoding is a version byte followed by one entry per process: its boot id and the seconds
// since it left, both big-endian.
const (
	tombstonesVersion = 1
	tombstoneSize     = 12
)

// Encode returns the newest tombstones, at most maxTombstonesSent, or nil if there are none.
func (t *Tombstones) Encode(now time.Time) []byte {
	t.mu.Lock()
	defer t.mu.Unlock()
	last := slices.DeleteFunc(slices.Collect(maps.Keys(t.left)), func(boot uint64) bool { return now.Sub(t.left[boot]) > tombstoneTTL })
	if len(last) == 0 {
		return nil
	}
	slices.SortFunc(last, func(a, b uint64) int {
		return cmp.Or(t.left[b].Compare(t.left[a]), cmp.Compare(a>>1, b>>1))
	})
	last = last[:min(len(last), maxTombstonesSent)]
	out := append(make([]byte, 0, 1+tombstoneSize*len(last)), tombstonesVersion)
	for _, boot := range last {
		out = binary.BigEndian.AppendUint64(out, boot)
		out = binary.BigEndian.AppendUint32(out, uint32(max(now.Sub(t.left[boot]), 0)/time.Second))
	}
	return out
}

// Merge adds tombstones from another node's Encode, and reports whether any was new. It ignores
// malformed input.
func (t *Tombstones) Merge(encoded []byte, now time.Time) (added bool) {
	if len(encoded) == 0 || encoded[0] != tombstonesVersion || len(encoded)%tombstoneSize != 1 || len(encoded) > 1+tombstoneSize*maxTombstonesSent {
		return false
	}
	for one := range slices.Chunk(encoded[1:], tombstoneSize) {
		ago := time.Duration(binary.BigEndian.Uint32(one[8:])) * time.Second
		added = t.Add(now, now.Add(-ago), binary.BigEndian.Uint64(one)) || added
	}
	return added
}
