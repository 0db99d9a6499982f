package duration

import (
	"testing"
	"time"
)

func TestParseAcceptsDays(t *testing.T) {
	const day, invalid = 24 * time.Hour, -1
	for text, want := range map[string]time.Duration{
		"7d": 7 * day, "1.5d": 36 * time.Hour, "1d12h30m": day + 750*time.Minute, "-1d": -day, "90s": 90 * time.Second,
		"d": invalid, "1..d": invalid, "7 d": invalid, "7days": invalid, "999999d": invalid,
	} {
		if got, err := Parse(text); (err != nil) != (want == invalid) || err == nil && got != want {
			t.Errorf("%s: %v, %v", text, got, err)
		}
	}
}
