// Package faultstore delays and fails a store.Store for tests and the simulator. Its faults stay
// within the contract of package store, so correct code must tolerate them all.
package faultstore

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// Faults describes how a Store misbehaves. The zero value is a healthy store.
type Faults struct {
	// Each request and each reply is delayed by Latency plus a random part of Jitter.
	Latency, Jitter time.Duration

	Stalled  bool // requests wait until the flag is cleared or their context is done
	Down     bool // all methods fail with store.ErrUnavailable
	ReadOnly bool // Commit and Claim fail with store.ErrReadOnly
	Full     bool // Commit and Claim fail with store.ErrFull

	// The remaining faults fail with store.ErrUnavailable. Each is a probability from 0 to 1.

	LostReply     float64 // a method takes effect, and then fails
	PartialCommit float64 // Commit applies a random subset of its transactions, and then fails
	LateCommit    float64 // Commit fails, and applies its transactions within LateBy
	LateBy        time.Duration
}

// Store is one node's connection to a store that other nodes may share. It is safe for concurrent
// use. A request is subject to the faults that are set when it arrives, after its delay.
type Store struct {
	inner store.Store
	late  sync.WaitGroup

	mu      sync.Mutex
	rand    *rand.Rand
	faults  Faults
	changed chan struct{} // closed and replaced by Set
}

// New returns a healthy connection to inner, whose random choices follow from seed.
func New(inner store.Store, seed uint64) *Store {
	return &Store{inner: inner, rand: rand.New(rand.NewPCG(seed, 0)), changed: make(chan struct{})}
}

func (s *Store) Set(f Faults) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.faults = f
	close(s.changed)
	s.changed = make(chan struct{})
}

// Wait returns when all late commits have been applied. Call it after the last Commit.
func (s *Store) Wait() { s.late.Wait() }

func (s *Store) current() (Faults, <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.faults, s.changed
}

// random returns a number in [0, 1).
func (s *Store) random() float64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rand.Float64()
}

func (s *Store) upTo(d time.Duration) time.Duration { return time.Duration(s.random() * float64(d)) }

func injected(cause error) error { return fmt.Errorf("injected fault: %w", cause) }

func timedOut(ctx context.Context) error {
	return fmt.Errorf("%w: %w", store.ErrUnavailable, ctx.Err())
}

// delay waits for one direction of a round trip.
func (s *Store) delay(ctx context.Context) error {
	f, _ := s.current()
	d := f.Latency + s.upTo(f.Jitter)
	if d > 0 && !pause.Sleep(ctx, d) {
		return timedOut(ctx)
	}
	return nil
}

// roundTrip calls method unless a fault rejects the request.
func roundTrip[T any](ctx context.Context, s *Store, writes bool, method func(Faults) (T, error)) (zero T, err error) {
	if err := s.delay(ctx); err != nil {
		return zero, err
	}
	f, changed := s.current()
	for ; f.Stalled; f, changed = s.current() {
		select {
		case <-changed:
		case <-ctx.Done():
			return zero, timedOut(ctx)
		}
	}
	var result T
	switch {
	case f.Down:
		err = injected(store.ErrUnavailable)
	case f.ReadOnly && writes:
		err = injected(store.ErrReadOnly)
	case f.Full && writes:
		err = injected(store.ErrFull)
	default:
		result, err = method(f)
	}
	if err := s.delay(ctx); err != nil {
		return zero, err
	}
	if err == nil && s.random() < f.LostReply {
		return zero, injected(store.ErrUnavailable)
	}
	return result, err
}

func (s *Store) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	return roundTrip(ctx, s, true, func(f Faults) ([]store.Outcome, error) {
		switch {
		case s.random() < f.PartialCommit:
			_, _ = s.inner.Commit(ctx, slices.DeleteFunc(slices.Clone(txns), func(store.Txn) bool { return s.random() < 0.5 }))
		case s.random() < f.LateCommit:
			txns := cloneTxns(txns)
			delay := s.upTo(f.LateBy)
			s.late.Go(func() {
				time.Sleep(delay)
				_, _ = s.inner.Commit(context.WithoutCancel(ctx), txns)
			})
		default:
			return s.inner.Commit(ctx, txns)
		}
		return nil, injected(store.ErrUnavailable)
	})
}

func (s *Store) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	return roundTrip(ctx, s, false, func(Faults) ([]store.Value, error) { return s.inner.Load(ctx, reads) })
}

func (s *Store) Claim(ctx context.Context, r store.ClaimRequest) (store.Claims, error) {
	return roundTrip(ctx, s, true, func(Faults) (store.Claims, error) { return s.inner.Claim(ctx, r) })
}

func (s *Store) Scan(ctx context.Context, q store.ScanQuery) ([]store.Record, error) {
	return roundTrip(ctx, s, false, func(Faults) ([]store.Record, error) { return s.inner.Scan(ctx, q) })
}

func (s *Store) Find(ctx context.Context, q store.FindQuery) (store.Matches, error) {
	return roundTrip(ctx, s, false, func(Faults) (store.Matches, error) { return s.inner.Find(ctx, q) })
}

func (s *Store) Messages(ctx context.Context, q store.MessageQuery) ([]store.Message, error) {
	return roundTrip(ctx, s, false, func(Faults) ([]store.Message, error) { return s.inner.Messages(ctx, q) })
}

func (s *Store) Backlog(ctx context.Context) (store.Backlog, error) {
	return roundTrip(ctx, s, false, func(Faults) (store.Backlog, error) { return s.inner.Backlog(ctx) })
}

func (s *Store) Info(ctx context.Context) (store.Info, error) {
	return roundTrip(ctx, s, false, func(f Faults) (store.Info, error) {
		info, err := s.inner.Info(ctx)
		if f.ReadOnly {
			info.Degraded = injected(store.ErrReadOnly).Error()
		}
		return info, err
	})
}

func (s *Store) Advance(ctx context.Context, t time.Time) error {
	_, err := roundTrip(ctx, s, true, func(Faults) (any, error) { return nil, s.inner.Advance(ctx, t) })
	return err
}

func (s *Store) Finalize(ctx context.Context, version int) error {
	_, err := roundTrip(ctx, s, true, func(Faults) (any, error) { return nil, s.inner.Finalize(ctx, version) })
	return err
}

func (s *Store) EraseResults(ctx context.Context, results []store.ResultID) error {
	_, err := roundTrip(ctx, s, true, func(Faults) (any, error) { return nil, s.inner.EraseResults(ctx, results) })
	return err
}

func (s *Store) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	_, err := roundTrip(ctx, s, false, func(Faults) (any, error) { return nil, s.inner.Export(ctx, q, yield) })
	return err
}

// cloneTxns returns a copy that shares no memory with txns.
func cloneTxns(txns []store.Txn) []store.Txn {
	return cloneEach(txns, func(t *store.Txn) {
		t.Changes = cloneEach(t.Changes, func(c *store.Change) {
			c.State = bytes.Clone(c.State)
			c.Meta = bytes.Clone(c.Meta)
			c.Indexes = slices.Clone(c.Indexes)
			c.Discard = slices.Clone(c.Discard)
			c.Rows = cloneEach(c.Rows, func(r *store.Row) { r.Value = bytes.Clone(r.Value) })
			c.Results = cloneEach(c.Results, func(r *store.Result) { r.Value = bytes.Clone(r.Value) })
		})
		t.Updates = cloneEach(t.Updates, func(u *store.Update) { u.Reply = bytes.Clone(u.Reply) })
		t.Remove = slices.Clone(t.Remove)
		t.Send = cloneEach(t.Send, func(m *store.Message) { m.Body, m.Header = bytes.Clone(m.Body), bytes.Clone(m.Header) })
	})
}

// cloneEach returns a shallow copy of s, after it has called edit with each element of the copy.
func cloneEach[T any](s []T, edit func(*T)) []T {
	s = slices.Clone(s)
	for i := range s {
		edit(&s[i])
	}
	return s
}
