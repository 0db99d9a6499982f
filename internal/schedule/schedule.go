// Package schedule computes the ticks of periodic timers. A schedule is text, because it is stored
// with its timer: "@every DURATION", or "CRON_TZ=ZONE EXPRESSION".
package schedule

import (
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // all nodes must know a timer's zone, even in an image without a zone database

	cron "github.com/netresearch/go-cron"
)

// minPeriod is the shortest period of a timer.
const minPeriod = time.Millisecond

const everyPrefix = "@every "

// CronPrefix starts the schedule of a cron expression.
const CronPrefix = "CRON_TZ="

// Every returns the schedule that ticks at a fixed rate.
func Every(period time.Duration) (string, error) {
	if period < minPeriod {
		return "", fmt.Errorf("a period of %v; want at least %v", period, minPeriod)
	}
	return everyPrefix + period.String(), nil
}

// Cron returns the schedule of a cron expression in an IANA time zone. An empty zone means UTC.
func Cron(expression, zone string) (string, error) {
	location, err := time.LoadLocation(zone)
	switch {
	case err != nil || zone == "Local": // nodes may disagree on their local zone
		return "", fmt.Errorf("unknown time zone %.64q; want an IANA name such as Europe/Berlin", zone)
	case strings.Contains(expression, "TZ="):
		return "", fmt.Errorf("cron expression %.128q: pass the time zone separately", expression)
	}
	return CronPrefix + location.String() + " " + expression, nil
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
	parsed, err := cron.ParseStandard(schedule)
	if err == nil {
		next := parsed.Next(now)
		for !next.IsZero() && isRepeated(parsed, previous, next) {
			next = parsed.Next(next)
		}
		if !next.IsZero() {
			return next, nil
		}
		err = errNoTick
	}
	_, expression, _ := strings.Cut(schedule, " ")
	return time.Time{}, fmt.Errorf("cron expression %.128q: %w", expression, err)
}

// isRepeated reports whether next matches only because the clocks were set back since previous. As
// in cron(8), that is no tick, unless the schedule runs in every hour.
func isRepeated(s cron.Schedule, previous, next time.Time) bool {
	const everyHour = 1<<24 - 1
	spec, ok := s.(*cron.SpecSchedule)
	if !ok || spec.Hour&everyHour == everyHour {
		return false
	}
	_, before := previous.In(spec.Location).Zone()
	_, after := next.In(spec.Location).Zone()
	return next.Sub(previous) <= time.Duration(before-after)*time.Second
}
