package monitor

import (
	"context"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// This file limits the trust in a majority of wall clocks, because machines that boot together can be wrong together.

// confirmTolerance is how far the clock of a database or an operator may differ from those that it confirms.
const confirmTolerance = time.Minute

// serverReading returns the reading of the database server's wall clock, if there is one.
func serverReading(info store.Info) readings {
	if info.Wall.IsZero() {
		return nil
	}
	return readings{info.Wall.Sub(info.Now)}
}

// confirms reports whether there is a reading of an independent clock, and it agrees with that of the majority.
func confirms(independent readings, majority time.Duration) bool {
	return len(independent) > 0 && (independent[0]-majority).Abs() <= confirmTolerance
}

// confirmed returns the clock with the wall time of the majority.
func confirmed(clock storeclient.Clock) storeclient.Clock {
	clock.Offset = clock.Majority()
	clock.Unconfirmed = 0
	return clock
}

// creditDowntime returns by how much store time advances from now, and the clock to save before that. It is pure.
//
// The rest of the downtime becomes part of Clock.Majority, from which the next one is measured. So neither another
// node nor another restart with the same wrong clocks credits more.
func creditDowntime(clock storeclient.Clock, now time.Time, downtime, limit time.Duration, server readings) (_ storeclient.Clock, credited time.Duration) {
	// The built-in store has no time before its first write, and resumes from the Unix epoch. It has no delays either.
	if neverWritten := clock.Version == 0 && now.UTC().Year() == 1970; neverWritten {
		return clock, downtime
	}
	credited = min(downtime, limit)
	if downtime-credited <= tolerance {
		return clock, credited
	}
	if len(server) > 0 {
		credited = min(credited, max(server[0]-clock.Offset, 0))
	}
	clock.Unconfirmed += (downtime - credited).Truncate(time.Microsecond)
	clock.Late = clock.Unconfirmed
	clock.LateBefore = now.Add(credited)
	return clock, credited
}

// followMajority returns the clock after the majority has moved to a new reading. Wall time follows it backward,
// which only makes timers late, and forward by up to limit unless a confirmation is outstanding. It is pure.
func followMajority(clock storeclient.Clock, majority, limit time.Duration) storeclient.Clock {
	before := clock.Unconfirmed
	if before != 0 {
		limit = 0
	}
	clock.Unconfirmed = majority - clock.Offset
	if clock.Unconfirmed-tolerance <= limit {
		clock = confirmed(clock)
	}
	if before != 0 && clock.Late == before { // The previous reading has measured the downtime too.
		clock.Late = clock.Unconfirmed
	}
	return clock
}

// confirmTime serves admin.StoreConfirmTime. The timekeeper then moves the timers.
func (m *monitor) confirmTime(ctx context.Context, req *admin.ConfirmTimeRequest) (*admin.ConfirmTimeReply, error) {
	if err := m.gate(ctx); err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	info, clock, err := m.client.Inspect(ctx)
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	}
	if clock.Unconfirmed == 0 {
		return new(admin.ConfirmTimeReply), nil
	}
	if !confirms(readings{req.Now.Sub(info.Now)}, clock.Majority()) {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "the clocks of most nodes show %s, but yours shows %s; correct the wrong ones, and allow the nodes %v to notice",
			timestamp(info.Now.Add(clock.Majority())), timestamp(req.Now), followAfter+pollInterval)
	}
	next := confirmed(clock)
	next.Changed = info.Now
	if _, err := m.client.SaveClock(ctx, next); err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "cannot save the confirmation: %v; try again", err)
	}
	m.log.Info().Dur("step_ms", clock.Unconfirmed).Msg("an operator has confirmed the wall clocks")
	return &admin.ConfirmTimeReply{Step: clock.Unconfirmed.Seconds()}, nil
}

func timestamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// describeDowntime adds the time that has not counted to the status of a store that has no problem.
func describeDowntime(ctx context.Context, s store.Store, status *admin.StoreStatusReply) {
	if status.Problem != "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	values, err := sysrecord.Load(ctx, s, sysrecord.Clock)
	if err != nil {
		text := fmt.Sprintf("the clocks are unconfirmed, or may be: reading their record has failed: %v", err)
		status.Warnings = append(status.Warnings, admin.Warning{Type: admin.ClocksUnconfirmed, Text: text})
		return
	}
	clock := storeclient.ParseClock(&values[0].Record)
	if clock.Late > 0 {
		status.Late = clock.Late.Seconds()
		status.LateBefore = timestamp(clock.LateBefore.Add(clock.Majority()))
	}
	if clock.Unconfirmed > 0 {
		status.Unconfirmed = clock.Unconfirmed.Seconds()
		text := fmt.Sprintf("the clocks are unconfirmed: most nodes show %s, and earlier timers with a time of day stay %v behind them; "+
			"if the clocks are right, run 'meshnode store confirm-time', and otherwise correct them",
			timestamp(values[0].Now.Add(clock.Majority())), clock.Unconfirmed.Round(time.Second))
		status.Warnings = append(status.Warnings, admin.Warning{Type: admin.ClocksUnconfirmed, Text: text})
	}
}

func (m *monitor) collectDowntime(s *metrics.Sink) {
	o := m.latest.Load()
	s.Family("meshnode_clock_unconfirmed_seconds", "How far earlier timers with a time of day stay behind the majority's wall clocks, which have leapt by more than --max-downtime. Alert on more than 0.")
	if o != nil {
		s.Gauge(o.clock.Unconfirmed.Seconds())
	}
	s.Family("meshnode_clock_late_seconds", "How much of the latest long stop of all nodes, or of the age of a restored backup, has not counted toward the delays that began before it.")
	if o != nil {
		s.Gauge(o.clock.Late.Seconds())
	}
}
