package stats

import (
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/rpc"
)

// Values of the role label.
const (
	roleClient = "client"
	roleServer = "server"
)

func (ms *Methods) Collect(s *metrics.Sink) {
	all := ms.sorted()
	const (
		calls     = "meshnode_calls_total"
		callsHelp = "Calls by method and code. The role client counts outgoing calls, once each regardless of retries, but no deliveries of messages or timers; the role server counts calls served by this node's handlers. Each item of a batch counts as a call. An increase of codes other than OK means failures."
	)
	s.Family(calls, callsHelp, "role", "method", "code", "destination")
	for _, m := range all {
		m.eachOutgoing(func(kind rpc.DestKind, code string, count uint64) {
			s.Counter(count, roleClient, m.name, code, [...]string{"Any", "Key", "Peer", "All", "Owners"}[kind])
		})
	}
	s.Family(calls, callsHelp, "role", "method", "code")
	for _, m := range all {
		m.Served.Each(func(code string, count uint64) { s.Counter(count, roleServer, m.name, code) })
	}
	s.Family("meshnode_call_duration_seconds", "Call latency by method. The role client measures whole calls, including all attempts; the role server measures handlers, except inline ones. An increase of both means slow handlers; of client alone, slow peers, retries or a slow network.", "role", "method")
	for _, m := range all {
		for role, h := range map[string]*metrics.Histogram{roleClient: &m.Took, roleServer: &m.Running} {
			s.Histogram(h, role, m.name)
		}
	}
}

// Activity returns the counters of each method that has had calls, sorted by name. There is at
// most one entry for each method with counters, plus one for all other methods.
func (m *Methods) Activity() []adminrpc.MethodActivity {
	list := []adminrpc.MethodActivity{}
	for _, s := range m.sorted() {
		if one := s.activity(); one.Served.Calls+one.Made.Calls > 0 {
			list = append(list, one)
		}
	}
	return list
}

func (m *Method) activity() adminrpc.MethodActivity {
	one := adminrpc.MethodActivity{Method: m.name}
	m.Served.Each(func(code string, n uint64) { addCalls(&one.Served, code, n) })
	m.eachOutgoing(func(_ rpc.DestKind, code string, n uint64) { addCalls(&one.Made, code, n) })
	one.Served.Took, one.Made.Took = TimesOf(&m.Running), TimesOf(&m.Took)
	return one
}

func addCalls(c *adminrpc.CallCounts, code string, n uint64) {
	c.Calls += n
	if code == rpc.OK.String() {
		return
	}
	if c.Failed == nil {
		c.Failed = make(map[string]uint64)
	}
	c.Failed[code] += n
}

// CountProxied returns the function that counts a request to the app of the node's proxy.
func (s *Stats) CountProxied(service string) func(rpc.Code, time.Duration) {
	m := newMethod(service + ".Proxy")
	s.proxied.Store(m)
	return func(code rpc.Code, took time.Duration) {
		m.Served.Add(code)
		m.Running.Observe(took)
	}
}

// ProxiedActivity returns adminrpc.ActivityReply.Proxied.
func (s *Stats) ProxiedActivity() adminrpc.MethodActivity {
	if m := s.proxied.Load(); m != nil {
		return m.activity()
	}
	return adminrpc.MethodActivity{}
}

// transactionMetrics belong to the node's entity host.
type transactionMetrics struct {
	Runs, Conflicts *metrics.Counter
	Wait            *metrics.Histogram
}

// ReportTransactions makes TransactionActivity read these metrics.
func (s *Stats) ReportTransactions(runs, conflicts *metrics.Counter, wait *metrics.Histogram) {
	s.transactions.Store(&transactionMetrics{Runs: runs, Conflicts: conflicts, Wait: wait})
}

// TransactionActivity returns adminrpc.ActivityReply.Transactions.
func (s *Stats) TransactionActivity() adminrpc.CallCounts {
	t := s.transactions.Load()
	if t == nil {
		return adminrpc.CallCounts{}
	}
	return adminrpc.CallCounts{Calls: t.Runs.Load(), Failed: map[string]uint64{"conflict": t.Conflicts.Load()}, Took: TimesOf(t.Wait)}
}

// ReportUsers records that a gateway accepts end users.
func (s *Stats) ReportUsers() { s.hasUsers.Store(true) }

// HasUsers reports whether ReportUsers was called.
func (s *Stats) HasUsers() bool { return s.hasUsers.Load() }

// ReportBacklog makes Backlog call read.
func (s *Stats) ReportBacklog(read func() *adminrpc.Backlog) { s.backlog.Store(&read) }

// HasStore reports whether ReportBacklog was called.
func (s *Stats) HasStore() bool { return s.backlog.Load() != nil }

// Backlog returns adminrpc.ActivityReply.Backlog. It may wait briefly for the store.
func (s *Stats) Backlog() *adminrpc.Backlog {
	if read := s.backlog.Load(); read != nil {
		return (*read)()
	}
	return nil
}

// TimesOf returns the non-empty buckets of a histogram.
func TimesOf(h *metrics.Histogram) (times []adminrpc.TimeCount) {
	var s metrics.Snapshot
	h.Snapshot(&s)
	for i, n := range s.Counts {
		if n > 0 {
			times = append(times, adminrpc.TimeCount{Below: metrics.UpperBound(i), Calls: n})
		}
	}
	return times
}

// ReportShards makes AddShards call add.
func (s *Stats) ReportShards(add func(*adminrpc.ActivityReply)) { s.shards.Store(&add) }

// AddShards adds the node's shard groups and their warnings to a reply.
func (s *Stats) AddShards(reply *adminrpc.ActivityReply) {
	if add := s.shards.Load(); add != nil {
		(*add)(reply)
	}
}
