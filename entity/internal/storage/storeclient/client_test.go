package storeclient

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
)

const roundTrip = 2 * time.Millisecond

// slowStore takes a second for a batch with the key "slow", and answers reads of that key with value.
type slowStore struct {
	store.Store
	latency time.Duration
	value   store.Value

	mu             sync.Mutex
	inFlight, peak int
	largest        int // bytes in a batch of commits
}

func (s *slowStore) serve(ctx context.Context, slow bool, size int) {
	s.mu.Lock()
	s.inFlight++
	s.peak, s.largest = max(s.peak, s.inFlight), max(s.largest, size)
	s.mu.Unlock()
	if pause.Sleep(ctx, s.latency); slow {
		pause.Sleep(ctx, time.Second)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight--
}

func (s *slowStore) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	size := 0
	for i := range txns {
		size += txns[i].Size()
	}
	s.serve(ctx, slices.ContainsFunc(txns, func(t store.Txn) bool { return t.Changes[0].Entity.Key == "slow" }), size)
	return make([]store.Outcome, len(txns)), nil
}

func (s *slowStore) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	values, slow := make([]store.Value, len(reads)), false
	for i := range reads {
		if reads[i].Entity.Key == "slow" {
			values[i], slow = s.value, true
		}
	}
	s.serve(ctx, slow, 0)
	return values, nil
}

func withClient(t *testing.T, name string, test func(*testing.T, *Client, *slowStore)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := &slowStore{latency: roundTrip}
			test(t, New(t.Context(), s, zerolog.Nop()), s)
		})
	})
}

func commitSlow(c *Client, change store.Change, send ...store.Message) {
	change.Entity.Key = "slow"
	_, _ = c.Commit(c.ctx, store.Txn{Changes: []store.Change{change}, Send: send})
}

func loadSlow(c *Client) { _, _ = c.Load(c.ctx, store.Read{Entity: store.EntityID{Key: "slow"}}) }

// worstLatency commits and loads small records from several goroutines.
func worstLatency(c *Client) time.Duration {
	worst := make([]time.Duration, 8)
	var wg sync.WaitGroup
	for i := range worst {
		wg.Go(func() {
			for range 30 {
				began := time.Now()
				if i%2 == 0 {
					_, _ = c.Commit(c.ctx, store.Txn{Changes: []store.Change{{}}})
				} else {
					_, _ = c.Load(c.ctx, store.Read{})
				}
				worst[i] = max(worst[i], time.Since(began))
			}
		})
	}
	wg.Wait()
	return slices.Max(worst)
}

func TestSteadyStoreHasOneBatchInFlight(t *testing.T) {
	for _, latency := range []time.Duration{roundTrip, 300 * time.Millisecond} {
		withClient(t, fmt.Sprint(latency), func(t *testing.T, c *Client, s *slowStore) {
			s.latency = latency
			worstLatency(c)
			s.peak = 0
			if worstLatency(c); s.peak != 2 {
				t.Errorf("%d batches in flight; want one of loads and one of commits", s.peak)
			}
		})
	}
}

func TestLargeRequestDelaysNoOther(t *testing.T) {
	state, rows := make([]byte, 1<<20), make([]store.Row, 2000)
	for name, large := range map[string]struct {
		request func(*Client)
		value   store.Value
	}{
		"write state":   {request: func(c *Client) { commitSlow(c, store.Change{State: state}) }},
		"write rows":    {request: func(c *Client) { commitSlow(c, store.Change{Rows: rows}) }},
		"send messages": {request: func(c *Client) { commitSlow(c, store.Change{}, make([]store.Message, 200)...) }},
		"read state":    {loadSlow, store.Value{Record: store.Record{State: state}}},
		"read rows":     {loadSlow, store.Value{Rows: rows}},
	} {
		withClient(t, name, func(t *testing.T, c *Client, s *slowStore) {
			s.value = large.value
			large.request(c)
			for i := range 10 {
				time.AfterFunc(time.Duration(i)*roundTrip, func() { large.request(c) })
			}
			if worst := worstLatency(c); worst > 2*roundTrip {
				t.Errorf("a small request took %v", worst)
			}
		})
	}
}

func TestOverdueBatchDoesNotBlockTheNext(t *testing.T) {
	withClient(t, "repeatedly", func(t *testing.T, c *Client, _ *slowStore) {
		worstLatency(c)
		for range 3 {
			go commitSlow(c, store.Change{})
			go loadSlow(c)
			synctest.Wait()
			if worst := worstLatency(c); worst >= 6*roundTrip { // about 3 until it is overdue, and the usual 2
				t.Errorf("a request took %v", worst)
			}
			time.Sleep(time.Second)
		}
		if loads, commits := c.loads.overdueBatches(), c.commits.overdueBatches(); loads != 3 || commits != 3 {
			t.Errorf("%d loads and %d commits were overdue; want 3 of each", loads, commits)
		}
	})
}

func TestBatchesInFlightAreBounded(t *testing.T) {
	withClient(t, "commits", func(t *testing.T, c *Client, s *slowStore) {
		state := make([]byte, 1<<20)
		var wg sync.WaitGroup
		for i := range 200 {
			id := store.EntityID{Kind: fmt.Sprint(i)} // One kind would be held back by its share.
			wg.Go(func() { commitSlow(c, store.Change{Entity: id, State: state}) })
			wg.Go(func() { commitSlow(c, store.Change{Entity: id, State: state[:largeBytes/2]}) })
			time.Sleep(roundTrip)
		}
		if wg.Wait(); s.peak != 8 || s.largest > batchBytes+len(state) || c.stats.committed.Load() != 400 {
			t.Errorf("%d commits, with %d batches of up to %d bytes in flight", c.stats.committed.Load(), s.peak, s.largest)
		}
	})
}
