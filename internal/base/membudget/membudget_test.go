package membudget

import "testing"

func TestSharesFitIntoTheLimit(t *testing.T) {
	total := int64(minCacheShare)
	for _, s := range accountShares {
		total += s.share
	}
	if total >= shareUnit {
		t.Errorf("the shares add up to %d of %d", total, shareUnit)
	}
}

func TestReserveStopsAtTheShare(t *testing.T) {
	a := New(1600).Account(Calls)
	if !a.Reserve(60) || a.Reserve(41) || !a.Reserve(40) || a.Room() != 0 {
		t.Errorf("%d of %d bytes are used", a.Used(), a.Share())
	}
	a.Release(100)
	if !a.Reserve(5000) || a.Reserve(1) || a.Room() != 0 {
		t.Error("only an empty account accepts more than its share")
	}
}

// filledCache returns a cache with entries of one byte, of which pinned cannot be evicted.
func filledCache(b *Budget, entries, pinned int64) (c *Cache) {
	c = b.NewCache(States, func() bool {
		if c.used.Load() == pinned {
			return false
		}
		c.Add(-1)
		return true
	})
	c.Add(int(entries))
	return c
}

func TestTrim(t *testing.T) {
	for name, c := range map[string]struct {
		inMemory             int
		pinned               int64 // of the large cache
		wantSmall, wantLarge int64
	}{
		"the largest cache goes first":  {wantSmall: 100, wantLarge: 700},
		"caches yield to accounts":      {inMemory: 300, wantSmall: 100, wantLarge: 400},
		"caches keep a minimum":         {inMemory: 5000, wantSmall: 50, wantLarge: 50},
		"others yield to pinned ones":   {pinned: 750, wantSmall: 50, wantLarge: 750},
		"it ends if nothing can be cut": {pinned: 900, wantSmall: 0, wantLarge: 900},
	} {
		b := New(1600)
		b.Account(InMemory).Add(c.inMemory)
		small := filledCache(b, 100, 0)
		large := filledCache(b, 1000, c.pinned)
		b.Trim()
		if small.used.Load() != c.wantSmall || large.used.Load() != c.wantLarge {
			t.Errorf("%s: %d and %d bytes; want %d and %d", name, small.used.Load(), large.used.Load(), c.wantSmall, c.wantLarge)
		}
	}
}
