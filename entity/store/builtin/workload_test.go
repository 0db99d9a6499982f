package builtin_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
)

func entityID(key string) store.EntityID { return store.EntityID{Kind: "test", Key: key} }

// put writes a key within five seconds, and records it if that is acknowledged.
func (c *cluster) put(via, key string, size int) error {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	c.mu.Lock()
	change := store.Change{Entity: entityID(key), Version: c.acked[key], Op: store.Put, State: append([]byte(key), make([]byte, size)...)}
	c.mu.Unlock()
	outcomes, err := c.store(via).Commit(ctx, []store.Txn{{Changes: []store.Change{change}}})
	if err != nil {
		return err
	} else if outcomes[0].Err != nil {
		return outcomes[0].Err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.acked[key] = outcomes[0].Version
	return nil
}

// add writes a new key.
func (c *cluster) add(via string) error { return c.put(via, fmt.Sprint("key", c.keys.Add(1)), 0) }

// fill adds n keys. It waits for the store to become available.
func (c *cluster) fill(via string, n int) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); n > 0; n-- {
		for err := c.add(via); err != nil; err = c.add(via) {
			if time.Now().After(deadline) {
				c.t.Fatalf("writing through %s: %v", via, err)
			}
			time.Sleep(100 * time.Millisecond)
		}
	}
}

// writer adds keys until stop, which returns the longest time between two acknowledgements.
func (c *cluster) writer(via string, interval time.Duration) (stop func() (pause time.Duration)) {
	var stopped atomic.Bool
	var wg sync.WaitGroup
	var pause time.Duration
	wg.Go(func() {
		for last := time.Now(); !stopped.Load(); time.Sleep(interval) {
			err := c.add(via)
			if pause = max(pause, time.Since(last)); err == nil {
				last = time.Now()
			}
		}
	})
	stop = func() time.Duration {
		stopped.Store(true)
		wg.Wait()
		return pause
	}
	c.t.Cleanup(func() { stop() })
	return stop
}

func (c *cluster) load(via string, keys ...string) ([]store.Value, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	var reads []store.Read
	for _, key := range keys {
		reads = append(reads, store.Read{Entity: entityID(key)})
	}
	return c.store(via).Load(ctx, reads)
}

// verify checks that the store accepts a write, and has all that were acknowledged.
func (c *cluster) verify(via string) {
	c.t.Helper()
	c.fill(via, 1)
	c.mu.Lock()
	acked := maps.Clone(c.acked)
	c.mu.Unlock()
	keys := slices.Sorted(maps.Keys(acked))
	values, err := c.load(via, keys...)
	if err != nil {
		c.t.Fatal(err)
	}
	for i, key := range keys {
		if r := values[i].Record; r.Version != acked[key] || !strings.HasPrefix(string(r.State), key) {
			c.t.Fatalf("%s has version %d, but %d was acknowledged", key, r.Version, acked[key])
		}
	}
}

// wantRefusal checks that writes through a node keep failing, with an error that contains all texts.
func (c *cluster) wantRefusal(via string, texts ...string) (err error) {
	c.t.Helper()
	for range 3 {
		if err = c.add(via); err == nil {
			c.t.Fatalf("a write through %s has succeeded", via)
		}
		time.Sleep(2 * time.Second)
	}
	wantText(c.t, err.Error(), texts...)
	return err
}

func wantText(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("%q does not contain %q", got, text)
		}
	}
}

// metric returns the value of a series, without its prefix, or -1 if the node does not have it.
func (c *cluster) metric(name, series string) float64 {
	return c.nodeMetric(name, "meshnode_raft_"+series)
}

func (c *cluster) nodeMetric(name, series string) float64 {
	var text strings.Builder
	if err := c.Node(name).WriteMetrics(&text); err != nil {
		c.t.Error(err)
	}
	_, rest, _ := strings.Cut(text.String(), "\n"+series+" ")
	number, _, _ := strings.Cut(rest, "\n")
	value, err := strconv.ParseFloat(number, 64)
	if err != nil {
		return -1
	}
	return value
}
