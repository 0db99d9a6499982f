package pausetable

import (
	"strings"
	"testing"
	"time"
)

// decide applies decisions such as "+a" (pause) and "-a" (resume), one per second.
func decide(decisions string, from int64) *Table {
	t := &Table{Entries: map[string]Entry{}}
	for i, d := range strings.Fields(decisions) {
		if now := time.Unix(from+int64(i), 0); d[0] == '+' {
			t.Pause(d[1:], Entry{Since: now})
		} else {
			t.Resume(d[1:], now)
		}
	}
	return t
}

func TestNewerDecisionWinsInARestore(t *testing.T) {
	now := time.Unix(1000, 0)
	for _, c := range []struct {
		backup, own string
		ownFrom     int64 // the backup's begin at 100
		want        string
	}{
		{"+a", "", 0, "a"},
		{"+a -a", "", 0, ""},
		{"+* -b", "", 0, "ac"},
		{"+a", "+a -a", 100, ""},
		{"+a", "+a -a", 50, "a"},
		{"+a", "+* -*", 200, ""},
		{"+*", "+* -b", 100, "ac"},
		{"+*", "+b -b", 200, "ac"},
		{"+a -a", "+a", 200, "a"},
		{"+* -b", "+*", 200, "abc"},
	} {
		restored := decide(c.own, c.ownFrom)
		restored.Adopt(decide(c.backup, 100), decide(c.own, c.ownFrom), now)
		for _, kind := range []string{"a", "b", "c"} {
			if got := restored.Of(kind).Active(now); got != strings.Contains(c.want, kind) {
				t.Errorf("%+v: %s is paused: %t", c, kind, got)
			}
		}
	}
}

func TestLaterPauseOfAllNeitherEndsNorRevivesAPause(t *testing.T) {
	now := time.Unix(1000, 0)
	for decisions, want := range map[string]int{"": 1, "+a -a": 0} {
		own := decide(decisions, 100)
		own.Pause(All, Entry{Since: now, Until: now.Add(time.Second)})
		if got := own.Adopt(decide("+a", 100), own, now); len(got) != want {
			t.Errorf("after %q, the restore adopts %q", decisions, got)
		}
	}
}
