package stats

import (
	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/rpc"
)

// Activity returns the counters of each method that has had calls, sorted by name. There are at
// most maxMethods entries, plus one for all other methods.
func (m *Methods) Activity() []admin.MethodActivity {
	list := []admin.MethodActivity{}
	for _, s := range m.sorted() {
		if one := s.activity(); one.Served.Calls+one.Made.Calls > 0 {
			list = append(list, one)
		}
	}
	return list
}

func (m *Method) activity() admin.MethodActivity {
	one := admin.MethodActivity{Method: m.name}
	m.Served.Each(func(code string, n uint64) { addCalls(&one.Served, code, n) })
	m.eachOutgoing(func(_ rpc.DestKind, code string, n uint64) { addCalls(&one.Made, code, n) })
	one.Served.Took, one.Made.Took = timesOf(&m.Running), timesOf(&m.Took)
	return one
}

func addCalls(c *admin.CallCounts, code string, n uint64) {
	c.Calls += n
	if code == rpc.OK.String() {
		return
	}
	if c.Failed == nil {
		c.Failed = make(map[string]uint64)
	}
	c.Failed[code] += n
}

// timesOf returns the non-empty buckets of a histogram.
func timesOf(h *metrics.Histogram) (times []admin.TimeCount) {
	var s metrics.Snapshot
	h.Snapshot(&s)
	for i, n := range s.Counts {
		if n > 0 {
			times = append(times, admin.TimeCount{Below: metrics.UpperBound(i), Calls: n})
		}
	}
	return times
}
