package storeclient

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/meshnode/meshnode/store"
)

// ClockKind is the kind of the entity, with an empty key, that holds the Clock.
const ClockKind = "mesh.clock"

func ClockID() store.EntityID { return store.EntityID{Kind: ClockKind} }

// Clock relates store time to the wall clocks of the members. It is stored as JSON. Without the entity,
// it is zero.
type Clock struct {
	Version store.Version `json:"-"`      // of the entity
	Offset  time.Duration `json:"offset"` // store time plus Offset is wall time
	// Members is the size of the cluster. More than half as many clocks are a majority.
	Members int `json:"members"`
	// Changed is the store time at which Offset last changed. It is zero once all timers follow it.
	Changed time.Time `json:"changed,omitzero"`
}

// ParseClock decodes the record of the Clock. A damaged one reads as zero, and is then rewritten.
func ParseClock(r *store.Record) (c Clock) {
	_ = json.Unmarshal(r.State, &c)
	c.Version = r.Version
	return c
}

// Txn returns the transaction that saves c, unless another node has done so since c was read.
func (c Clock) Txn() store.Txn {
	state, _ := json.Marshal(c) // all its fields can be encoded
	return store.Txn{Changes: []store.Change{{Entity: ClockID(), Version: c.Version, Op: store.Put, State: state}}}
}

// Now estimates store time. It lags by the latency of the latest response. Before the first response it
// is the local time.
func (c *Client) Now() time.Time { return time.Unix(0, c.clock.Load()).Add(time.Since(c.start)) }

// Offset returns the latest Clock.Offset that the client has read or saved.
func (c *Client) Offset() time.Duration {
	if clock := c.wallClock.Load(); clock != nil {
		return clock.Offset
	}
	return 0
}

// adopt keeps clock, unless a concurrent operation has seen a later one.
func (c *Client) adopt(clock Clock) {
	for old := c.wallClock.Load(); old == nil || clock.Version > old.Version; old = c.wallClock.Load() {
		c.wallClock.CompareAndSwap(old, &clock)
	}
}

// Wall returns the wall time of the cluster, which follows the majority of the members' clocks.
func (c *Client) Wall() time.Time { return c.Now().Add(c.Offset()) }

// ToWall converts a store time for display. The zero time stays zero.
func (c *Client) ToWall(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}
	return t.Add(c.Offset())
}

func (c *Client) observeClock(now time.Time) {
	if !now.IsZero() {
		c.clock.Store(now.Add(-time.Since(c.start)).UnixNano())
	}
}

// Inspect reads the store's Info and Clock. Like SaveClock and Advance, it bypasses the gate.
func (c *Client) Inspect(ctx context.Context) (info store.Info, clock Clock, err error) {
	values, err := run(ctx, c, opCheck, func(ctx context.Context) (values []store.Value, err error) {
		if info, err = c.store.Info(ctx); err == nil {
			values, err = c.store.Load(ctx, []store.Read{{Entity: ClockID()}})
		}
		return checkLength(values, err, 1)
	})
	c.reportLoss(info.Lost)
	if err == nil {
		clock = ParseClock(&values[0].Record)
		c.observeClock(values[0].Now)
		c.adopt(clock)
	}
	return info, clock, err
}

// SaveClock commits clock.Txn, and returns the new version.
func (c *Client) SaveClock(ctx context.Context, clock Clock) (store.Version, error) {
	outcomes, err := run(ctx, c, opCheck, func(ctx context.Context) ([]store.Outcome, error) {
		outcomes, err := c.store.Commit(ctx, []store.Txn{clock.Txn()})
		return checkLength(outcomes, err, 1)
	})
	if err != nil || outcomes[0].Err != nil {
		return 0, cmp.Or(err, store.ErrConflict)
	}
	clock.Version = outcomes[0].Version
	c.adopt(clock)
	return clock.Version, nil
}

func (c *Client) Advance(ctx context.Context, t time.Time) error {
	_, err := run(ctx, c, opCheck, func(ctx context.Context) (any, error) { return nil, c.store.Advance(ctx, t) })
	return err
}
