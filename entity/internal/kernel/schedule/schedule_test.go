package schedule_test

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
)

func TestNext(t *testing.T) {
	for _, test := range [][4]string{ // schedule, previous tick, now, next tick; all in UTC
		{"@every 1h", "2026-01-01 00:10", "2026-01-01 00:10", "2026-01-01 01:10"},
		{"@every 1h", "2026-01-01 00:10", "2026-01-01 00:09", "2026-01-01 01:10"}, // the clock lags
		{"@every 1h", "2026-01-01 00:10", "2026-01-01 05:30", "2026-01-01 06:10"},
		{"CRON_TZ=Europe/Berlin 0 9 * * *", "2026-03-28 08:00", "2026-03-28 08:00", "2026-03-29 07:00"},
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "2026-03-28 01:30", "2026-03-28 01:30", "2026-03-29 01:30"}, // 2:30 does not exist
		{"CRON_TZ=Europe/Berlin 30 2 * * *", "2026-10-25 00:30", "2026-10-25 00:30", "2026-10-26 01:30"}, // 2:30 occurs twice
		{"CRON_TZ=Europe/Berlin 30 * * * *", "2026-10-25 00:30", "2026-10-25 00:30", "2026-10-25 01:30"},
		{"CRON_TZ=America/Santiago 0 0 * * *", "2026-09-05 04:00", "2026-09-05 04:00", "2026-09-06 04:00"}, // midnight does not exist
		{"CRON_TZ=UTC 0 0 1,15 * 1", "2026-01-01 00:00", "2026-01-01 00:00", "2026-01-05 00:00"},
		{"CRON_TZ=UTC 0 0 29 2 *", "2026-01-01 00:00", "2026-01-01 00:00", "2028-02-29 00:00"},
		{"CRON_TZ=UTC @daily", "2026-01-01 00:00", "2026-02-01 12:00", "2026-02-02 00:00"},
	} {
		var times [4]time.Time
		for i := 1; i < 4; i++ {
			times[i], _ = time.Parse("2006-01-02 15:04", test[i])
		}
		if got, err := schedule.Next(test[0], times[1], times[2]); err != nil || !got.Equal(times[3]) {
			t.Errorf("%q: got %v, %v", test, got.UTC(), err)
		}
	}
}

// Schedules come from handlers and from the store.
func FuzzNext(f *testing.F) {
	for _, seed := range []string{"@every 0s", "@every -1h", "CRON_TZ=", "CRON_TZ=UTC ", "CRON_TZ=UTC */0 * * * *", "CRON_TZ=UTC @every 1ns", "CRON_TZ=UTC @triggered"} {
		f.Add(seed)
	}
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	f.Fuzz(func(t *testing.T, text string) {
		if next, err := schedule.Next(text, now, now); err == nil && !next.After(now) {
			t.Errorf("the next tick is at %v", next)
		}
	})
}
