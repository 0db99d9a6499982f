package node

import (
	"context"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/rpc"
)

// Collector returns everything that the node counts and times, and what AddMetrics has added, for a
// registry of Prometheus's client library:
//
//	prometheus.MustRegister(n.Collector())
//
// If several nodes of a process share a registry, give each a label with
// prometheus.WrapRegistererWith. docs/metrics.md lists the metrics.
func (n *Node) Collector() prometheus.Collector { return metrics.Collect(n.collect) }

// AddMetrics adds the metrics of the program to those of Collector and WriteMetrics. Their names
// must differ from those in docs/metrics.md. If c panics or takes longer than 5 s, its metrics are
// missing, and the log says why.
func (n *Node) AddMetrics(c prometheus.Collector) {
	n.methods.mu.Lock()
	defer n.methods.mu.Unlock()
	n.methods.more = append(n.methods.more, programMetrics{c, make(chan struct{}, 1)})
}

// WriteMetrics writes the metrics of Collector in the text format of Prometheus, version 0.0.4.
// That has no native histograms; the handlers of package promhttp negotiate better formats.
func (n *Node) WriteMetrics(out io.Writer) error { return metrics.WriteText(out, n.Collector()) }

func (n *Node) collect(s *metrics.Sink) {
	n.collectCalls(s)
	n.collectState(s)
	n.collectApp(s)
	n.collectGossip(s)
	n.serving.collectAdmission(s)
	help := CounterHelp()
	for name, value := range n.Stats() {
		s.Family("meshnode_"+name+"_total", help[name])
		s.Counter(value)
	}
	n.methods.mu.Lock()
	more := slices.Clone(n.methods.more)
	n.methods.mu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), collectPatience)
	defer cancel()
	found := make([][]prometheus.Metric, len(more))
	var tasks sync.WaitGroup
	for i, c := range more { // at once, so that one that hangs takes no time from the others
		tasks.Go(func() { found[i] = n.collectProgram(ctx, c) })
	}
	tasks.Wait()
	for _, all := range found {
		s.Add(all)
	}
}

// collectPatience is how long a scrape waits for the collectors of the program.
const collectPatience = 5 * time.Second

// programMetrics is a collector of the program.
type programMetrics struct {
	prometheus.Collector
	turn chan struct{} // full while the collector runs, so that scrapes of one that hangs do not pile up
}

// collectProgram returns the metrics of a collector of the program: all of them, or none if it does
// not return. It also writes them here, because that may run code of the program.
func (n *Node) collectProgram(ctx context.Context, c programMetrics) []prometheus.Metric {
	select {
	case c.turn <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	var all []prometheus.Metric
	err := n.guardedUntil(ctx, "a collector of metrics", func() error {
		defer func() { <-c.turn }()
		to, ended := make(chan prometheus.Metric), make(chan struct{})
		go func() {
			defer close(ended)
			for m := range to {
				all = append(all, m)
			}
		}()
		func() {
			defer func() { close(to); <-ended }()
			c.Collect(to)
		}()
		for i, m := range all {
			all[i] = metrics.Written(m)
		}
		return nil
	})
	if err != nil {
		n.log.Warn().Err(err).Msg("metrics of the program are missing")
		return nil
	}
	return all
}

// The roles of a node in a call, as labels.
const (
	roleClient = "client"
	roleServer = "server"
)

// collectCalls adds the calls that this node has made and served.
func (n *Node) collectCalls(s *metrics.Sink) {
	all := n.methods.sorted()
	const calls, callsHelp = "meshnode_calls_total", "Calls by method and code: with the role client those that this node made, each once, however many attempts it took, and with the role server those that its handlers served. A rise of codes other than OK means failures."
	s.Family(calls, callsHelp, "role", "method", "code", "destination")
	for _, m := range all {
		m.eachMade(func(kind rpc.DestKind, code string, count uint64) {
			s.Counter(count, roleClient, m.name, code, kind.String())
		})
	}
	s.Family(calls, callsHelp, "role", "method", "code")
	for _, m := range all {
		m.served.each(func(code string, count uint64) { s.Counter(count, roleServer, m.name, code) })
	}
	s.Family("meshnode_call_duration_seconds", "How long calls took, by method: with the role client from beginning to end with all attempts, and with the role server in the handler, unless it is an inline one. A rise of both means slow handlers, and of the first alone slow peers, retries or a slow network.", "role", "method")
	for _, m := range all {
		for role, h := range map[string]*metrics.Histogram{roleClient: &m.took, roleServer: &m.running} {
			s.Histogram(h, role, m.name)
		}
	}
	peers := n.routing.view.Load().peers
	s.Family("meshnode_attempts_total", "Attempts at calls of this node, by peer and code. A rise of Unavailable means a peer that is down or out of reach.", "peer", "code")
	for name, p := range peers {
		p.link.attempts.each(func(code string, count uint64) { s.Counter(count, name, code) })
	}
}

// collectState adds the values that go up and down.
func (n *Node) collectState(s *metrics.Sink) {
	s.Family("meshnode_info", "Always 1. The labels name the node, its cluster and its zone, for joins with other metrics.", "name", "cluster", "zone")
	s.Gauge(1, n.cfg.Name, n.cfg.Cluster, n.cfg.Zone)
	v := n.routing.view.Load()
	ready, _ := n.Readiness()
	unreachable, now := 0, n.since()
	for _, p := range v.peers {
		if p.link.passed(now) {
			unreachable++
		}
	}
	for _, g := range []struct {
		name, help string
		value      float64
	}{
		{"meshnode_members", "Members that this node takes for alive, itself included. A fall means members that left, crashed or are cut off.", float64(len(v.members.Members))},
		{"meshnode_unreachable_members", "Members that calls of this node go past now, because it could not reach them. A value above 0 for longer than a crash takes to be noticed means a network that is cut in part.", float64(unreachable)},
		{"meshnode_owners", "Members that own partitions by the table of this node. A value that differs between nodes for long means that they do not agree.", float64(v.table.Len())},
		{"meshnode_owned_partitions", "Partitions that this node owns by its table. A change goes with members that join or leave.", float64(len(v.table.Owned(n.cfg.Name)))},
		{"meshnode_ready", "1 if the node passes its readiness probe. 0 while it joins or leaves, or while its app is unhealthy.", oneIf(ready)},
		{"meshnode_retry_budget", "Retries and hedges that the budget allows now. A fall to 0 means that many calls fail.", n.calling.budget.Left(now)},
		{"meshnode_serving", "Calls of peers and clients that this node is serving now. A steady rise means handlers that hang or overload.", float64(n.endpoint.Serving())},
	} {
		s.Family(g.name, g.help)
		s.Gauge(g.value)
	}
	if n.cfg.TLS != nil {
		s.Family("meshnode_certificate_expiry_timestamp_seconds", "When this node's certificate expires, in seconds since 1970. Replace it before that time.")
		s.Gauge(float64(n.cfg.TLS.Own().Certificate.Leaf.NotAfter.UnixMilli()) / float64(time.Second/time.Millisecond))
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// collectGossip adds what the membership counts.
func (n *Node) collectGossip(s *metrics.Sink) {
	cluster := n.routing.cluster.Load()
	if cluster == nil {
		return
	}
	stats := cluster.Stats()
	const sent, received = "sent", "received"
	s.Family("meshnode_gossip_packets_total", "Packets of gossip, by direction. A fall of those received to 0 means that UDP does not get through.", "direction")
	s.Counter(stats.PacketsSent, sent)
	s.Counter(stats.PacketsReceived, received)
	s.Family("meshnode_gossip_bytes_total", "Bytes in packets of gossip, by direction. A rise for a moment goes with every change of the members.", "direction")
	s.Counter(stats.BytesSent, sent)
	s.Counter(stats.BytesReceived, received)
	s.Family("meshnode_gossip_strain", "0 while this node's probes are answered in time and nobody suspects it. A higher value for long means that this node or its network is too slow for gossip.")
	s.Gauge(float64(stats.HealthScore))
	s.Family("meshnode_gossip_blocked_members", "Live members that connections reach and packets do not. A value above 0 means a firewall that lets TCP through and not UDP.")
	s.Gauge(float64(stats.Blocked))
}

// collectAdmission adds what the limiters of adaptive admission have found.
func (s *serving) collectAdmission(to *metrics.Sink) {
	to.Family("meshnode_admission_limit", "Calls of a service that this node serves at most at a time, as adaptive admission has found it. A fall means that the service got slower.", "service")
	s.limiters.each(func(service string, l *admission.Limiter) { to.Gauge(float64(l.Limit()), service) })
	to.Family("meshnode_admission_inflight", "Calls of a service that this node is serving now. At meshnode_admission_limit it is as busy as it can be.", "service")
	s.limiters.each(func(service string, l *admission.Limiter) { to.Gauge(float64(l.InFlight()), service) })
	to.Family("meshnode_admission_refused_total", "Calls of a service refused because meshnode_admission_limit was reached, by priority. A rise means overload.", "service", "priority")
	s.limiters.each(func(service string, l *admission.Limiter) {
		for _, p := range []rpc.Priority{rpc.PriorityDefault, rpc.Critical, rpc.Sheddable} {
			to.Counter(l.Refused(admission.Priority(p)), service, p.String())
		}
	})
}
