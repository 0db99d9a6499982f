package handoff

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// abandonGrace is how long Drain goes on after it has given up on in-flight calls.
const abandonGrace = 500 * time.Millisecond

// Drain waits until this node, which must be leaving the table, has handed off all partitions, or
// no member is left that could serve them. The error lists the partitions that remain when ctx is
// done, or a partial export. If the last other member is declared dead meanwhile, Drain waits for
// its return: the transfer itself may have starved its probes.
//
// The remaining state is lost. So if there is a State.Interrupt, Drain calls it for in-flight calls
// after half of the time at the latest, and at the deadline exports their partitions while they
// still run.
//
// stopBegan is when the drain timeout started. After that timeout, the error says which one would have sufficed.
func (d *Driver) Drain(ctx context.Context, stopBegan time.Time) error {
	d.beginDrain()
	err := d.drainInTime(ctx)
	if err == nil || ctx.Err() != context.DeadlineExceeded {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if left := d.heldLocked(); len(left) > 0 {
		return fmt.Errorf("%w; %s", err, d.drain.describe(left, stopBegan))
	}
	return err
}

// beginDrain asks for the sizes in the background. Whatever holds up the drain may block State.Size too.
func (d *Driver) beginDrain() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.drain = drainProgress{began: time.Now(), exports: map[uint32]*stateWriter{}}
	if d.cfg.State.Size == nil || d.ctx.Err() != nil {
		return
	}
	held := d.heldLocked()
	d.tasks.Go(func() {
		declared := d.sizes(held)
		d.mu.Lock()
		defer d.mu.Unlock()
		d.drain.declared = declared
	})
}

func (d *Driver) heldLocked() (held []uint32) {
	for p, s := range d.machine.partitions {
		if s.isHeld() {
			held = append(held, uint32(p))
		}
	}
	return held
}

func (p partition) isHeld() bool { return p.phase != absent && p.phase != dropping }

func (d *Driver) drainInTime(ctx context.Context) error {
	if due, ok := ctx.Deadline(); ok {
		defer time.AfterFunc(time.Until(due)/2, d.interruptAll).Stop()
	}
	err := d.awaitDrained(ctx)
	if err == nil || ctx.Err() != context.DeadlineExceeded || !d.abandonCalls() {
		return err
	}
	grace, cancel := context.WithTimeout(d.ctx, abandonGrace)
	defer cancel()
	return d.awaitDrained(grace)
}

func (d *Driver) awaitDrained(ctx context.Context) error {
	for {
		changed := d.refresh()
		progress, err := d.drainResult(ctx.Err() != nil)
		if progress == nil {
			return err
		}
		select {
		case <-progress:
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// drainResult returns the result of Drain, or else a channel that is closed at the next step of the
// machine. late says that the time is up, which forces a result.
func (d *Driver) drainResult(late bool) (progress <-chan struct{}, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	holds := slices.ContainsFunc(d.machine.partitions, partition.isHeld)
	busy := holds || slices.ContainsFunc(d.machine.partitions, func(s partition) bool { return s.phase == dropping })
	switch {
	case holds && d.table.Len() == 0 && d.deadOwner == "" && !d.cfg.Cluster().Successor:
		if d.cfg.Cluster().IsStopping {
			d.cfg.Log.Info().Msg("the whole cluster stops; the service's state is discarded")
		} else {
			d.cfg.Log.Warn().Msg("no other member serves the service; its state is discarded")
		}
		return nil, nil
	case busy && !late:
		if d.progress == nil {
			d.progress = make(chan struct{})
		}
		return d.progress, nil
	case holds && d.deadOwner != "":
		return nil, fmt.Errorf("%s: its last other member, %s, was declared dead during the handoff", d.cfg.Service, d.deadOwner)
	case holds:
		return nil, fmt.Errorf("%s: %s", d.cfg.Service, describe(d.waitsLocked()))
	case d.partial != nil:
		return nil, fmt.Errorf("%s: %w", d.cfg.Service, d.partial)
	}
	return nil, nil
}

func (d *Driver) interruptAll() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cfg.InterruptAfter = 0 // for partitions that close later
	for _, timer := range d.draining {
		if timer.Stop() {
			timer.Reset(0)
		}
	}
}

// abandonCalls force-seals the closing partitions if State.Interrupt is set. It reports whether it did.
func (d *Driver) abandonCalls() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.cfg.State.Interrupt == nil || len(d.draining) == 0 {
		return false
	}
	for _, p := range slices.Sorted(maps.Keys(d.draining)) {
		d.partial = fmt.Errorf("partition %d was exported while calls were still running", p)
		d.gate.forceSeal(p)
		d.stopDrainingLocked(p)
		d.stepLocked(drained{p})
	}
	return true
}

func describe(waits []Wait) string {
	if len(waits) == 0 {
		return "this node still owns its partitions"
	}
	texts := make([]string, len(waits))
	for i, w := range waits {
		texts[i] = w.String()
	}
	return strings.Join(texts, "; ")
}
