package clock

import (
	"testing"
	"time"
)

// The node's previous reading showed store time 100 s. Times are in milliseconds.
func TestReconcile(t *testing.T) {
	const start, day = 100_000, 86_400_000
	for name, c := range map[string]struct {
		elapsed, roundTrip int64 // on the node's clock; elapsed is -1 without a previous reading
		shown, confirmed   int64
		resumed            bool
		want               int64
		wantResumed        bool
	}{
		"steady":                        {500, 0, start + 500, start, false, start + 500, false},
		"jump forward":                  {500, 0, start + day, start, false, start + 500, false},
		"jump back":                     {500, 0, start - day, start, false, start + 500, false},
		"small jump back":               {500, 0, start + 200, start, false, start + 500, false},
		"slow request":                  {500, 30_000, start + 30_000, start, false, start + 30_000, false},
		"database was down":             {day, 0, start + day, start, false, start + day, false},
		"this node was suspended":       {500, 0, start + day, start + day - 300, false, start + day, false},
		"suspended, and then a jump":    {500, 0, start + 9*day, start + day, false, start + day, false},
		"new node":                      {-1, 0, start + 300, start, false, start + 300, false},
		"new node after downtime":       {-1, 0, start + day, start, false, start, true},
		"a new node has resumed it too": {day, 0, start + 100, start, true, start + day, false},
	} {
		origin := time.Now()
		at := func(ms int64) time.Time { return origin.Add(time.Duration(ms) * time.Millisecond) }
		previous := &Reading{Row: Row{Server: start * 1000}, Sent: origin, Received: origin}
		if c.elapsed < 0 {
			previous = nil
		}
		row := Row{Server: c.shown * 1000, Confirmed: c.confirmed * 1000, Resumed: c.resumed}
		got := Reconcile(previous, Reading{Row: row, Sent: at(c.elapsed), Received: at(c.elapsed + c.roundTrip)})
		if got.Now() != c.want*1000 || got.Resumed != c.wantResumed || got.Now()-got.Confirmed >= ConfirmInterval.Microseconds() {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

func TestSlowReplyDoesNotMoveTheAnchor(t *testing.T) {
	began := time.Now()
	previous := &Reading{ID: 1, Sent: began, Received: began}
	previous.SetAnchor(nil)
	sent := began.Add(time.Second)
	received := sent.Add(700 * time.Millisecond)
	for name, test := range map[string]struct {
		id      uint64
		elapsed time.Duration // by the server's clock
		want    time.Time
	}{
		"read at once":          {1, time.Second, sent.Add(time.Millisecond)}, // for the drift
		"the clock has stopped": {1, 0, received},
		"the clock has leapt":   {1, time.Hour, received},
		"another store":         {2, time.Second, received},
	} {
		r := Reading{Row: Row{Server: test.elapsed.Microseconds()}, ID: test.id, Sent: sent, Received: received}
		if r.SetAnchor(previous); !r.Anchor.Equal(test.want) {
			t.Errorf("%s: the anchor is %v after the request; want %v", name, r.Anchor.Sub(sent), test.want.Sub(sent))
		}
	}
}
