package roster

import (
	"encoding/binary"
	"slices"
	"testing"
	"time"
)

func TestTombstones(t *testing.T) {
	now := time.Now()
	var g, other Tombstones
	if g.Encode(now) != nil || g.Merge(nil, now) {
		t.Error("an empty set is encoded, or empty input is merged")
	}
	for i := range uint64(maxTombstones + 10) {
		g.Add(now, now.Add(time.Duration(i)*time.Millisecond-time.Hour), i+1)
	}
	if len(g.left) != maxTombstones || g.Has(1) || g.Has(10) || !g.Has(11) || !g.Has(maxTombstones+10) {
		t.Errorf("%d are kept, or not the last", len(g.left))
	}
	if !other.Merge(g.Encode(now), now) || len(other.left) != maxTombstonesSent || !other.Has(maxTombstones+10) || other.Has(11) {
		t.Errorf("%d are sent, or not the last", len(other.left))
	}
	if other.Merge(g.Encode(now), now) {
		t.Error("known tombstones count as new")
	}
	if ago := now.Sub(other.left[maxTombstones+10]); ago < 59*time.Minute || ago > time.Hour {
		t.Errorf("it left %v ago by the other's account", ago)
	}
	if g.Encode(now.Add(tombstoneTTL)) != nil || other.Merge(slices.Concat([]byte{tombstonesVersion}, binary.BigEndian.AppendUint32(
		binary.BigEndian.AppendUint64(nil, 5), uint32(2*tombstoneTTL/time.Second))), now) {
		t.Error("expired tombstones are sent or merged")
	}
}

// Tombstones from other nodes are accepted only in the right format, and within limits.
func FuzzTombstones(f *testing.F) {
	now := time.Unix(1_700_000_000, 0)
	var some Tombstones
	for i := range uint64(3) {
		some.Add(now, now.Add(-time.Minute), i+1)
	}
	f.Add(some.Encode(now))
	f.Add([]byte{tombstonesVersion})
	f.Add([]byte{tombstonesVersion + 1, 0})
	f.Fuzz(func(t *testing.T, b []byte) {
		var g Tombstones
		added := g.Merge(b, now)
		if added != (len(g.left) > 0) || len(g.left) > maxTombstonesSent || tombstoneSize*len(g.left) > len(b) {
			t.Fatalf("%d of %d bytes, new: %v", len(g.left), len(b), added)
		}
		var again Tombstones
		again.Merge(g.Encode(now), now)
		if len(again.left) != len(g.left) {
			t.Fatalf("%d, %d after a round trip", len(g.left), len(again.left))
		}
	})
}
