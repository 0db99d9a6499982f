package schedule_test

import (
	"archive/zip"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
)

// reference lists the ticks in (from, to] as cron(8) would run them: it wakes up each quarter of an hour,
// and compares the local time with that of its last round.
func reference(matches func(local time.Time) bool, hourly bool, zone *time.Location, from, to time.Time) (ticks []time.Time) {
	const step = 15 * time.Minute
	localOf := func(t time.Time) time.Time {
		_, offset := t.In(zone).Zone()
		return t.Add(time.Duration(offset) * time.Second)
	}
	handled := localOf(from)
	for t := from.Add(step); !t.After(to); t = t.Add(step) {
		local := localOf(t)
		for skipped := handled.Add(step); !hourly && skipped.Before(local); skipped = skipped.Add(step) {
			if matches(skipped) {
				ticks = append(ticks, t.Add(skipped.Sub(handled)-step))
			}
		}
		if matches(local) && (hourly || local.After(handled)) {
			ticks = append(ticks, t)
		}
		if local.After(handled) {
			handled = local
		}
	}
	slices.SortFunc(ticks, time.Time.Compare)
	return slices.Compact(ticks)
}

func TestCronAgreesWithReferenceInAllZones(t *testing.T) {
	goroot, err := exec.Command("go", "env", "GOROOT").Output() // a binary built with -trimpath does not know it
	if err != nil {
		t.Fatal(err)
	}
	zones, err := zip.OpenReader(filepath.Join(strings.TrimSpace(string(goroot)), "lib", "time", "zoneinfo.zip"))
	if err != nil {
		t.Fatal(err)
	}
	defer zones.Close()
	expressions := map[string]func(time.Time) bool{
		"0 0 * * *":       func(l time.Time) bool { return l.Hour() == 0 && l.Minute() == 0 },
		"15,45 0-3 * * *": func(l time.Time) bool { return l.Hour() <= 3 && l.Minute()%30 == 15 },
		"30 23 * * *":     func(l time.Time) bool { return l.Hour() == 23 && l.Minute() == 30 },
		"15 * * * *":      func(l time.Time) bool { return l.Minute() == 15 },
		"0 0 1,15 * 0": func(l time.Time) bool {
			return l.Hour()+l.Minute() == 0 && (l.Day()%14 == 1 && l.Day() < 29 || l.Weekday() == 0)
		},
		"0 2 */2 * 0": func(l time.Time) bool { return l.Hour() == 2 && l.Minute() == 0 && l.Day()%2 == 1 && l.Weekday() == 0 },
	}
	for _, file := range zones.File {
		zone, err := time.LoadLocation(file.Name)
		if err != nil {
			continue // the system's database may be older
		}
		moments := []time.Time{time.Date(2040, 12, 31, 0, 0, 0, 0, time.UTC)} // the last day of a leap year
		for at := time.Date(2027, 1, 2, 0, 0, 0, 0, zone); len(moments) < 3; {
			if _, at = at.ZoneBounds(); at.IsZero() {
				break
			}
			moments = append(moments, at.UTC().Truncate(time.Hour))
		}
		for expression, matches := range expressions {
			for _, moment := range moments {
				from, to := moment.Add(-26*time.Hour), moment.Add(26*time.Hour)
				if expression == "15 * * * *" {
					from, to = moment.Add(-2*time.Hour), moment.Add(3*time.Hour)
				}
				var got []time.Time
				for at := from; ; got = append(got, at.UTC()) {
					if at, err = schedule.Next("CRON_TZ="+file.Name+" "+expression, at, at); err != nil || at.After(to) {
						break
					}
				}
				if want := reference(matches, expression == "15 * * * *", zone, from, to); err != nil || !slices.EqualFunc(got, want, time.Time.Equal) {
					t.Fatalf("%s in %s around %v: %v\ngot  %v\nwant %v", expression, file.Name, moment, err, got, want)
				}
			}
		}
	}
}
