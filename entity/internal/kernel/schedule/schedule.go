// Package schedule computes the ticks of timers. A periodic schedule is text, because it is stored
// with its timer: "@every DURATION", or "CRON_TZ=ZONE EXPRESSION".
package schedule

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // all nodes must know a timer's zone, even in an image without a zone database

	cron "github.com/netresearch/go-cron"

	"github.com/meshnode/meshnode/internal/base/duration"
)

// minPeriod is the shortest period of a timer.
const minPeriod = time.Millisecond

// Slack is the largest backward step of wall time that does not repeat the ticks of a cron timer.
const Slack = 10 * time.Second

const everyPrefix = "@every "

const cronPrefix = "CRON_TZ="

// IsCron reports whether a schedule is a cron expression, whose ticks are in wall time.
func IsCron(schedule string) bool { return strings.HasPrefix(schedule, cronPrefix) }

// Schedule says when a timer fires next, and whether it repeats. The zero value fires once, immediately.
type Schedule struct {
	Delay    time.Duration // counts if At is zero
	At       time.Time     // in wall time, except for a fixed rate, which is in store time
	Periodic string
	// FollowsConfirmedWall means that the timer follows Clock.ConfirmedWall, because it may be older than a leap of the clocks.
	FollowsConfirmedWall bool `msgpack:"-"`
}

// After returns the schedule that fires once, after d.
func After(d time.Duration) Schedule { return Schedule{Delay: max(d, 0)} }

// At returns the schedule that fires once, at a wall time.
func At(t time.Time) Schedule {
	if t.Unix() <= 0 {
		return Schedule{}
	}
	return Schedule{At: t}
}

// FollowsWall reports whether s.At is a wall time.
func (s Schedule) FollowsWall() bool {
	return !s.At.IsZero() && (s.Periodic == "" || IsCron(s.Periodic))
}

// Clock tells store time and wall time.
type Clock interface {
	Now() time.Time
	Wall() time.Time
	// ConfirmedWall is Wall without a leap that awaits its confirmation.
	ConfirmedWall() time.Time
}

// Advance moves a periodic schedule to its next tick in the future.
func (s *Schedule) Advance(clock Clock) (err error) {
	previous := s.At
	var now time.Time
	switch {
	case !IsCron(s.Periodic):
		now = clock.Now()
	case s.FollowsConfirmedWall:
		now = clock.ConfirmedWall()
	default:
		if now = clock.Wall(); previous.Sub(now) > Slack { // The clocks were wrong, and have been corrected.
			previous = now
		}
	}
	s.At, err = Next(s.Periodic, previous, now)
	return err
}

// Every returns the schedule that ticks at a fixed rate.
func Every(period time.Duration) (Schedule, error) {
	if period < minPeriod {
		return Schedule{}, fmt.Errorf("a period of %v; want at least %v", period, minPeriod)
	}
	return Schedule{Delay: period, Periodic: everyPrefix + period.String()}, nil
}

// Cron returns the schedule of a cron expression in an IANA time zone. An empty zone means UTC. Advance
// checks the expression, and finds its first tick.
func Cron(expression, zone string) (Schedule, error) {
	location, err := time.LoadLocation(zone)
	switch {
	case err != nil || zone == "Local": // nodes may disagree on their local zone
		return Schedule{}, fmt.Errorf("unknown time zone %.64q; want an IANA name such as Europe/Berlin", zone)
	case strings.Contains(expression, "TZ="):
		return Schedule{}, fmt.Errorf("cron expression %.128q: pass the time zone separately", expression)
	}
	if text, ok := strings.CutPrefix(expression, everyPrefix); ok {
		if period, err := duration.Parse(text); err == nil { // the library knows no days
			expression = everyPrefix + period.String()
		}
	}
	return Schedule{Periodic: cronPrefix + location.String() + " " + expression}, nil
}

// CheckedCron is Cron for a schedule that is declared long before its first Advance.
func CheckedCron(expression, zone string) (Schedule, error) {
	s, err := Cron(expression, zone)
	if err == nil {
		_, err = Next(s.Periodic, time.Time{}, time.Now())
	}
	return s, err
}

// errNoTick means that a cron expression matches no time in the next five years.
var errNoTick = errors.New("it never matches")

// Next returns the first tick after both previous and now, so missed ticks are skipped. A fixed
// rate keeps the phase of previous.
func Next(schedule string, previous, now time.Time) (time.Time, error) {
	if now.Before(previous) {
		now = previous
	}
	if text, ok := strings.CutPrefix(schedule, everyPrefix); ok {
		period, err := time.ParseDuration(text)
		if err != nil || period < minPeriod {
			return time.Time{}, fmt.Errorf("invalid schedule %.128q", schedule)
		}
		return now.Add(period - now.Sub(previous)%period), nil
	}
	_, expression, _ := strings.Cut(schedule, " ")
	parsed, err := cron.ParseStandard(schedule)
	if err == nil {
		var next time.Time
		if spec, ok := parsed.(*cron.SpecSchedule); ok {
			next = nextTick(*spec, expression, now)
		} else {
			next = parsed.Next(now)
		}
		if !next.IsZero() {
			return next, nil
		}
		err = errNoTick
	}
	return time.Time{}, fmt.Errorf("cron expression %.128q: %w", expression, err)
}

// nextTick returns the first tick after now, or the zero time. It follows cron(8): a day matches if either
// of its fields does, unless one starts with "*". A time that the clocks skip is late by that much, and one
// that they repeat ticks once, unless the schedule runs in every hour.
//
// The library mishandles some changes of the offset, so it only matches local times, which are written as UTC.
func nextTick(spec cron.SpecSchedule, expression string, now time.Time) (first time.Time) {
	const allHours = 1<<24 - 1
	zone := spec.Location
	fields := strings.Fields(expression)
	spec.Location = time.UTC
	spec.DowOrDom = len(fields) == 5 && !strings.ContainsAny(fields[2][:1]+fields[4][:1], "*?")
	offsetAt := func(t time.Time) time.Duration {
		_, seconds := t.In(zone).Zone()
		return time.Duration(seconds) * time.Second
	}
	// Each round covers a period with one offset. A time that the previous one has skipped may still be ahead.
	for t := now.Add(-24 * time.Hour); first.IsZero() || t.Before(first); {
		start, end := t.In(zone).ZoneBounds()
		if !end.IsZero() && !end.After(t) { // package time ends a leap year a day early
			end = t.Add(24 * time.Hour)
		}
		offset := offsetAt(t)
		from := start
		until := end
		if spec.Hour&allHours != allHours {
			from = start.Add(max(offsetAt(start.Add(-time.Second))-offset, 0))
			until = end.Add(max(offsetAt(end)-offset, 0))
		}
		if from = from.Add(-time.Second); from.Before(now) {
			from = now
		}
		local := spec.Next(from.Add(offset).UTC())
		if tick := local.Add(-offset); !local.IsZero() && (end.IsZero() || tick.Before(until)) && (first.IsZero() || tick.Before(first)) {
			first = tick
		}
		if t = end; local.IsZero() || end.IsZero() {
			break
		}
	}
	return first
}
