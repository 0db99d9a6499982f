//go:build process && linux

package main

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// Report contains a client's results. Times are in milliseconds.
type Report struct {
	Seconds    float64        `json:"seconds"` // duration of the load
	Calls      int            `json:"calls"`
	Once       int            `json:"once"` // calls that are not idempotent
	Failed     int            `json:"failed"`
	FailedOnce int            `json:"failed_once"`
	Codes      map[string]int `json:"codes,omitempty"`  // error codes of failed calls
	Errors     []string       `json:"errors,omitempty"` // the first errors
	Wrong      int            `json:"wrong"`            // replies for another key
	Unowned    int            `json:"unowned"`          // replies from nodes that neither owned the key nor took it over
	Failovers  int            `json:"failovers"`
	Forgotten  int            `json:"forgotten"` // calls omitted from the latencies because the buffer was full

	P50       float64           `json:"p50_ms"`
	P99       float64           `json:"p99_ms"`
	Max       float64           `json:"max_ms"`
	Recovered []float64         `json:"recovered_ms"` // per mark: time to the first success for a key of the killed member; -1: none
	Waited    []float64         `json:"waited_ms"`    // per mark: slowest call for such a key, from when it was due
	Stats     map[string]uint64 `json:"stats"`
}

const maxErrors = 10

func (r *Report) count(reply *Reply, key string, isOnce bool) {
	r.Calls++
	if isOnce {
		r.Once++
	}
	switch {
	case reply.Key != key:
		r.Wrong++
	case reply.Failover:
		r.Failovers++
	case !reply.Owned:
		r.Unowned++
	}
}

func (r *Report) fail(isOnce bool, err error) {
	r.Calls++
	if isOnce {
		r.Once++
		r.FailedOnce++
	} else {
		r.Failed++
	}
	if r.Codes == nil {
		r.Codes = make(map[string]int)
	}
	r.Codes[rpc.CodeOf(err).String()]++
	if len(r.Errors) < maxErrors {
		r.Errors = append(r.Errors, err.Error())
	}
}

// finish computes the latencies and the effect of each mark.
func (r *Report) finish(done []outcome, marks []mark) {
	latencies := make([]time.Duration, 0, len(done))
	for _, o := range done {
		latencies = append(latencies, o.ended.Sub(o.began))
	}
	slices.Sort(latencies)
	if n := len(latencies); n > 0 {
		r.P50, r.P99, r.Max = ms(latencies[n/2]), ms(latencies[n*99/100]), ms(latencies[n-1])
	}
	for _, m := range marks {
		recovered, waited := m.impact(done)
		r.Recovered = append(r.Recovered, recovered)
		r.Waited = append(r.Waited, waited)
	}
}

// killWindow is how long after a kill a new call counts as affected, because its caller may still
// route to the dead member.
const killWindow = time.Second

// impact returns the effect of a kill, in milliseconds. recovered is the time until another node
// first served a call that was due after the kill, or -1. waited is the highest latency among calls
// for the killed member's keys that were in flight or due within killWindow. A reply from the
// killed member, which takes a moment to die, does not count as recovery.
func (m mark) impact(done []outcome) (recovered, waited float64) {
	first, slowest := time.Duration(-1), time.Duration(0)
	for _, o := range done {
		if o.owner != m.name || o.ended.Before(m.at) || o.began.After(m.at.Add(killWindow)) {
			continue
		}
		slowest = max(slowest, o.ended.Sub(o.began))
		if took := o.ended.Sub(m.at); !o.byOwner && o.began.After(m.at) && (first < 0 || took < first) {
			first = took
		}
	}
	if first < 0 {
		return -1, ms(slowest)
	}
	return ms(first), ms(slowest)
}

func ms(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
