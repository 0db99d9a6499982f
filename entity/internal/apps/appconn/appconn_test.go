package appconn

import (
	"testing"
	"time"
)

// Package sidecar tests whole connections, with a node and simulated apps.

func TestLivenessVerdicts(t *testing.T) {
	// Each character is a second after a ping: "." is silence, "l" another line, and "p" the pong.
	for seconds, want := range map[string]health{
		"p...........": responsive,
		".":            stalled,
		"..":           blocked,
		"..l":          responsive,
		"lllllllll":    responsive,
		"llllllllll":   hung, // it writes, but does not read
		"..........":   hung,
		"..........p":  responsive,
	} {
		var l liveness
		if now := time.Now(); !l.ping(now, busyPing, 1) || l.ping(now.Add(time.Hour), busyPing, 2) || l.lastCall != 1 {
			t.Fatalf("want exactly one open ping: %+v", l)
		}
		var got health
		for _, event := range seconds {
			l.heard, l.waiting = event == 'l', l.waiting && event != 'p'
			got = l.tick(time.Second)
		}
		if got != want {
			t.Errorf("%s: verdict %d; want %d", seconds, got, want)
		}
	}
}

func TestLargeLinesAreBoundedAndOvertaken(t *testing.T) {
	w, large := new(writer), make([]byte, maxQueued/2+1)
	if !w.trySend(callLine{1, large}) || !w.trySend(callLine{2, large[1:]}) || w.trySend(callLine{3, large}) || !w.trySend(callLine{4, []byte("small")}) {
		t.Fatal("want room for two large lines, and then for small ones only")
	}
	w.dropLarge(1)
	if small, next := w.take(nil); string(small) != "small" || len(next) != len(large)-1 || w.largeBytes != 0 {
		t.Errorf("took %q and %d bytes; %d remain", small, len(next), w.largeBytes)
	}
}
