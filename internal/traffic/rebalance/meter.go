package rebalance

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/traffic/placement"
	"github.com/meshnode/meshnode/router"
)

const (
	// Shed stands for the handler time of a call that was rejected because of overload.
	Shed time.Duration = -1
	// callOverhead is what a call costs besides its handler.
	callOverhead = 20 * time.Microsecond
	// minSamples is the number of sampled calls below which a partition counts only as part of the rest.
	minSamples = 12
	// maxListed is how many of its busiest partitions a member lists, and how many with large states.
	maxListed = 32
)

// Usage is the load on one partition, or on several together.
type Usage struct {
	Partition uint32  `json:"p"`
	Calls     float64 `json:"calls"` // per second, without bursts
	Samples   int     `json:"samples"`
	// LogTime is the mean logarithm of the handler time in nanoseconds, which outliers barely change.
	// 0 means unknown.
	LogTime float64 `json:"time"`
	Bytes   float64 `json:"bytes,omitempty"` // of in-memory state
}

// Report is one member's load in one service. Its size does not depend on the number of keys.
type Report struct {
	Table  router.Fingerprint `json:"table"`
	Listed []Usage            `json:"listed"` // the busiest partitions, the largest, and those with an override
	Rest   Usage              `json:"rest"`   // the member's other partitions
	// Timed partitions have a LogTime, and this is its mean.
	Timed   int     `json:"timed"`
	LogTime float64 `json:"time"`
	// LogTimeDeviation is the standard deviation of their LogTime.
	LogTimeDeviation float64 `json:"deviation"`
	// Shedding partitions had calls rejected. Shed is the mean fraction of such calls, over all partitions with calls.
	Shedding int     `json:"shedding"`
	Shed     float64 `json:"shed"`
}

// Plausible reports whether all numbers are in range, and the named member owns what it reports on.
func (r *Report) Plausible(table *router.Table, member string) bool {
	within := func(x, limit float64) bool { return x >= 0 && x <= limit }
	plausible := func(u Usage) bool {
		return within(u.Calls, 1e8) && within(u.LogTime, 40) && within(u.Bytes, 1e15) && u.Samples >= 0
	}
	partitions := float64(table.Params().Partitions)
	paceIsPlausible := within(r.LogTimeDeviation, 40) && within(r.Shed, 1) && within(float64(r.Shedding), partitions)
	return paceIsPlausible && len(r.Listed) <= 2*maxListed+placement.MaxEntries && plausible(r.Rest) && within(r.LogTime, 40) &&
		within(float64(r.Timed), partitions) && (r.Rest.Calls == 0 || len(table.Owned(member)) > len(r.Listed)) &&
		!slices.ContainsFunc(r.Listed, func(u Usage) bool { return !plausible(u) || table.Owner(u.Partition) != member })
}

// busy reports whether the load is worth balancing: 10 calls a second, or a handler that runs a tenth of the time.
func (r *Report) busy() bool {
	calls := r.Rest.Calls
	for _, u := range r.Listed {
		calls += u.Calls
	}
	return calls >= 10 || r.handlerSeconds() >= 0.1
}

// handlerSeconds returns the time in handlers per second.
func (r *Report) handlerSeconds() float64 {
	nanos := r.Rest.Calls * math.Exp(r.LogTime)
	for _, u := range r.Listed {
		nanos += u.Calls * math.Exp(u.LogTime)
	}
	return nanos / float64(time.Second)
}

// Meter counts the sampled calls of one service by partition, for one window. Times are durations since
// any fixed origin. It is not safe for concurrent use.
type Meter struct {
	began, window time.Duration
	cells         map[uint32]cell
}

type cell struct {
	calls          [3]float64 // in each third of the window
	samples, timed int
	logTimes       float64
}

func NewMeter(now, window time.Duration) *Meter { return &Meter{now, window, map[uint32]cell{}} }

// Covers reports whether the window ends at about now.
func (m *Meter) Covers(now time.Duration) bool { return (now - m.began - m.window).Abs() <= m.window/5 }

// Add counts a sample that stands for weight calls, unless it is outside the window. took may be Shed.
func (m *Meter) Add(now time.Duration, partition uint32, took time.Duration, weight float64) {
	if now < m.began || now >= m.began+m.window {
		return
	}
	c := m.cells[partition]
	c.calls[(now-m.began)*3/m.window] += weight
	c.samples++
	if took >= 0 {
		c.timed++
		c.logTimes += math.Log(float64(took + callOverhead))
	}
	m.cells[partition] = c
}

// summarizePace sets the fields of r that describe the member rather than its keys. Each partition counts once,
// however busy it is.
func (m *Meter) summarizePace(r *Report, owned []Usage) {
	called := 0
	squares := 0.0 // of the deviations from the mean, by Welford's method
	for _, u := range owned {
		c := m.cells[u.Partition]
		if c.samples > 0 {
			called++
			r.Shed += (float64(c.samples-c.timed)/float64(c.samples) - r.Shed) / float64(called)
		}
		if c.timed < c.samples {
			r.Shedding++
		}
		if c.timed > 0 {
			r.Timed++
			deviation := u.LogTime - r.LogTime
			r.LogTime += deviation / float64(r.Timed)
			squares += deviation * (u.LogTime - r.LogTime)
		}
	}
	r.LogTimeDeviation = math.Sqrt(max(squares, 0) / float64(max(r.Timed-1, 1)))
}

// Report summarizes the partitions that the named member owns. bytes has the sizes of their in-memory states.
func (m *Meter) Report(table *router.Table, member string, plan placement.Plan, bytes map[uint32]int) Report {
	r := Report{Table: table.Fingerprint()}
	var all []Usage
	for _, p := range table.Owned(member) {
		c := m.cells[p]
		calls := c.calls[0] + c.calls[1] + c.calls[2]
		if c.samples >= minSamples { // a burst would be over before its partition has moved
			calls = min(calls, 2*3*slices.Min(c.calls[:])) // twice the rate of the quietest third
		}
		u := Usage{Partition: p, Calls: calls / m.window.Seconds(), Samples: c.samples, Bytes: float64(max(bytes[p], 0))}
		if c.timed > 0 {
			u.LogTime = c.logTimes / float64(c.timed)
		}
		all = append(all, u)
	}
	m.summarizePace(&r, all)
	busy := func(u Usage) float64 { return u.Calls * math.Exp(cmp.Or(u.LogTime, r.LogTime)) }
	slices.SortStableFunc(all, func(a, b Usage) int { return cmp.Compare(busy(b), busy(a)) })
	overridden := plan.Router(nil, 0).Overrides
	busiest := 0
	largest := 0
	for _, u := range all {
		switch {
		case overridden[u.Partition] != "":
		case u.Samples >= minSamples && u.Calls > 0 && busiest < maxListed:
			busiest++
		case u.Bytes > maxPartitionBytes && largest < maxListed:
			largest++
		default:
			r.Rest.Bytes += u.Bytes
			if u.Calls > 0 {
				r.Rest.Calls += u.Calls
				r.Rest.Samples += u.Samples
			}
			continue
		}
		r.Listed = append(r.Listed, u)
	}
	return r
}
