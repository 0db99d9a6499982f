package storeclient

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

const (
	// RestoreGrace is how long a restore waits between writing the marker and its first record.
	// Claim returns messages only if the marker was absent less than maxCheckAge ago, so no message
	// is delivered from an incomplete restore.
	RestoreGrace = 3 * time.Second

	checkInterval = time.Second
	maxCheckAge   = 2 * time.Second
	// maxOutageGap is how long before the outage of the marker's shard the latest check may have been.
	maxOutageGap = time.Minute
)

var errRestoring = fmt.Errorf("%w: a restore is in progress; if it was interrupted, run it again", store.ErrUnavailable)

// restoreCheck is the result of loading the restore marker.
type restoreCheck struct {
	began time.Time
	err   error // errRestoring or nil
}

// checkRestore fails unless the restore marker was absent less than maxAge ago.
func (c *Client) checkRestore(ctx context.Context, maxAge time.Duration) error {
	if last := c.restore.Load(); last != nil && time.Since(last.began) < maxAge {
		return last.err
	}
	if c.extendRestoreCheck() {
		return nil
	}
	_, err := do(ctx, c, opLoad, func(ctx context.Context) (bool, error) {
		restoring, err := c.loadMarker(ctx)
		if restoring {
			err = errRestoring
		}
		return restoring, err
	})
	return err
}

func (c *Client) loadMarker(ctx context.Context) (restoring bool, _ error) {
	check := &restoreCheck{began: time.Now()}
	reads := []store.Read{sysrecord.RestoreMarker.Read()}
	if c.checkShard(sysrecord.Pauses.ID) == nil || c.Pauses() == nil { // The pauses cannot change while their shard is down.
		reads = append(reads, sysrecord.Pauses.Read())
	}
	values, err := c.store.Load(ctx, reads)
	if _, err = checkLength(values, err, len(reads)); err != nil {
		return false, err
	}
	if len(values) > 1 {
		c.adoptPauses(&values[1].Record)
	}
	if values[0].Record.Version != 0 {
		check.err = errRestoring
	}
	if last := c.restore.Load(); check.err == nil && last != nil && last.err != nil {
		if _, _, err := c.Inspect(ctx); err != nil { // The restored data needs its Clock.
			return false, err
		}
	}
	c.restore.Store(check)
	return check.err != nil, nil
}

// DetectRestore reports whether a restore is in progress. From then on, loads and commits fail until it is complete. It
// bypasses the gate.
func (c *Client) DetectRestore(ctx context.Context) (restoring bool, err error) {
	if last := c.restore.Load(); last != nil && time.Since(last.began) < maxCheckAge {
		return last.err != nil, nil
	}
	if c.checkShard(sysrecord.RestoreMarker.ID) != nil {
		return false, nil
	}
	return run(ctx, c, opCheck, c.loadMarker)
}

// extendRestoreCheck renews a check that has passed, if the marker's shard is down: no restore can begin without it.
func (c *Client) extendRestoreCheck() bool {
	last := c.restore.Load()
	passedLately := last != nil && last.err == nil && time.Since(last.began) < maxOutageGap
	if !passedLately || c.checkShard(sysrecord.RestoreMarker.ID) == nil {
		return false
	}
	return c.restore.CompareAndSwap(last, &restoreCheck{began: time.Now()})
}

// doUnlessRestoring is do for batches. It relies on Claim to discover a restore, so that calls
// wait for the check only during one. They succeed as soon as it is complete.
func doUnlessRestoring[T any](c *Client, op operation, f func(context.Context) (T, error)) (zero T, err error) {
	if last := c.restore.Load(); last != nil && last.err != nil {
		if err := c.checkRestore(c.ctx, 0); err != nil {
			return zero, err
		}
	}
	return do(c.ctx, c, op, f)
}
