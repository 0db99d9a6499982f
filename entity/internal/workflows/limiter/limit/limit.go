// Package limit has the settings of a workflow's limit, and the arithmetic of its rate. It does no I/O.
package limit

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// MaxKey is the length of the longest key, in bytes.
	MaxKey = 256

	maxConcurrency = 1000 // the holders are part of one state
	defaultBacklog = 100_000
	// bucketsPerPeriod bounds the size of a Window, and costs at most its reciprocal of the rate.
	bucketsPerPeriod = 50
)

// Limit applies to each key of one workflow.
//
// Invariant: it comes from New, or is zero and then admits every run.
type Limit struct {
	Concurrency int // 0: any
	Starts      int // per Period; 0: any
	Period      time.Duration
	Backlog     int
}

// New checks the settings. Each may be zero, but a limit needs a concurrency or a rate.
func New(concurrency int, rate string, backlog int) (Limit, error) {
	l := Limit{Concurrency: concurrency, Backlog: cmp.Or(backlog, defaultBacklog)}
	switch {
	case concurrency < 0 || concurrency > maxConcurrency:
		return Limit{}, fmt.Errorf("the limit's concurrency is %d; want 1 to %d", concurrency, maxConcurrency)
	case backlog < 0:
		return Limit{}, fmt.Errorf("the limit's backlog is %d; want at least 1", backlog)
	case concurrency == 0 && rate == "":
		return Limit{}, errors.New("a limit needs a concurrency, a rate, or both")
	case rate == "":
		return l, nil
	}
	count, unit, _ := strings.Cut(rate, "/")
	starts, err := strconv.Atoi(count)
	l.Starts = starts
	l.Period = map[string]time.Duration{"s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}[unit]
	if err != nil || l.Starts < 1 || l.Period == 0 {
		return Limit{}, fmt.Errorf(`the limit's rate is %.32q; want a count per s, m, h or d, such as "10/s"`, rate)
	}
	return l, nil
}

// IsSet reports whether l limits anything.
func (l Limit) IsSet() bool { return l != Limit{} }

// Window is a sliding window of starts. Its times are Unix milliseconds.
//
// Invariant: it is sorted by time, and each start counts for at least one period.
type Window []Bucket

// Bucket counts the starts that have happened shortly before End.
type Bucket struct {
	End    int64 `json:"end"`
	Starts int   `json:"starts"`
}

// Slide drops the starts that no longer count, and returns the number of the others.
func (w *Window) Slide(now int64, period time.Duration) (starts int) {
	*w = slices.DeleteFunc(*w, func(b Bucket) bool { return period == 0 || b.End+period.Milliseconds() <= now })
	for i, b := range *w {
		(*w)[i].End = min(b.End, now+period.Milliseconds()/bucketsPerPeriod) // A deploy may have shortened the period.
		starts += b.Starts
	}
	return starts
}

// Add counts a start.
func (w *Window) Add(now int64, period time.Duration) {
	if len(*w) == 0 || (*w)[len(*w)-1].End < now {
		*w = append(*w, Bucket{End: now + period.Milliseconds()/bucketsPerPeriod})
	}
	(*w)[len(*w)-1].Starts++
}
