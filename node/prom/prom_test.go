package prom_test

import (
	"context"
	"io"
	"maps"
	"math"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/prom"
	"github.com/meshnode/meshnode/rpc"
)

var denied = rpc.NewMethod[int, int]("test.Denied")

func newCluster(t *testing.T) *testcluster.Cluster[node.Config, *node.Node] {
	c := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
		return node.Config{
			Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network,
			Logger: h.Logger, Profile: membership.Local,
		}
	})
	c.Setup = func(n *node.Node) {
		denied.Handle(n, func(context.Context, *int) (*int, error) { return nil, rpc.Errorf(rpc.PermissionDenied, "denied") })
	}
	return c
}

// source exports fixed metrics in place of a node.
type source struct {
	*metrics.Registry
	*extension.Holder
}

func newSource(c metrics.Collect) source {
	s := source{metrics.NewRegistry(c, nil, zerolog.Nop()), new(extension.Holder)}
	extension.Of(s).Metrics = s.Registry
	return s
}

// collectorFunc is a collector that runs a function and emits no metrics.
type collectorFunc func()

func (collectorFunc) Describe(chan<- *prometheus.Desc)   {}
func (f collectorFunc) Collect(chan<- prometheus.Metric) { f() }

func gauge(name string, labels prometheus.Labels, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, ConstLabels: labels}, value)
}

func seven() float64 { return 7 }

func gather(t *testing.T, c prometheus.Collector) []*dto.MetricFamily {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	return families
}

// libraryText returns the metrics of c as the Prometheus client library formats them.
func libraryText(t *testing.T, c prometheus.Collector) string {
	t.Helper()
	var text strings.Builder
	for _, f := range gather(t, c) {
		if _, err := expfmt.MetricFamilyToText(&text, f); err != nil {
			t.Fatal(err)
		}
	}
	return text.String()
}

// ownText returns the output of write, after checking that the library can parse it.
func ownText(t *testing.T, write func(io.Writer) error) string {
	t.Helper()
	var text strings.Builder
	if err := write(&text); err != nil {
		t.Fatal(err)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	if _, err := parser.TextToMetricFamilies(strings.NewReader(text.String())); err != nil {
		t.Fatalf("%v in:\n%s", err, &text)
	}
	return text.String()
}

func wantLines(t *testing.T, text string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(text, "\n"+line+"\n") {
			t.Errorf("missing %s in:\n%s", line, text)
		}
	}
}

func TestTextMatchesLibrary(t *testing.T) {
	var h metrics.Histogram
	for _, d := range []time.Duration{0, time.Millisecond, time.Second, time.Hour} {
		h.Observe(d)
		h.SetExemplar(d, "trace", time.Now())
	}
	src := newSource(func(s *metrics.Sink) {
		const help = "A \"quote\",\na newline and a \\."
		s.Family("z_total", help, "role", "code")
		s.Counter(math.MaxUint64, "b", "OK")
		s.Counter(1_000_000, "a", "OK")
		s.Counter(0, "", "\"\\\n\xff")
		s.Family("g", "", "value")
		for name, v := range map[string]float64{"nan": math.NaN(), "high": math.Inf(1), "low": math.Inf(-1), "small": -1e-9} {
			s.Gauge(v, name)
		}
		s.Family("z_total", help, "role")
		s.Counter(1, "c")
		s.Family("empty", "No samples.")
		s.Family("labeled_seconds", "Time.", "role", "method")
		s.Histogram(&h, "a", "m")
		s.Histogram(new(metrics.Histogram), "b", "m")
		s.Family("plain_seconds", "Time.")
		s.Histogram(&h)
	})
	if got, want := ownText(t, src.WriteText), libraryText(t, prom.Collector(src)); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

// A histogram has native buckets and classic ones, which count the same durations.
func TestHistogramIsNativeAndClassic(t *testing.T) {
	var h metrics.Histogram
	for _, d := range []time.Duration{0, 500, 15 * time.Microsecond, 20 * time.Microsecond, time.Second, time.Second + 1, time.Hour} {
		h.Observe(d)
	}
	h.SetExemplar(time.Second+1, "a", time.Now())
	h.SetExemplar(time.Second+2, "b", time.Now()) // replaces "a"
	h.SetExemplar(time.Hour, "c", time.Now())
	got := gather(t, prom.Collector(newSource(func(s *metrics.Sink) {
		s.Family("a_seconds", "Time.", "method")
		s.Histogram(&h, "m")
	})))[0].Metric[0].Histogram
	want := map[float64]uint64{math.Exp2(-16): 3, math.Exp2(-15): 4, 0.5: 4, 1: 5, 2: 6, 64: 6}
	for _, b := range got.Bucket {
		if n, ok := want[b.GetUpperBound()]; ok && n != b.GetCumulativeCount() {
			t.Errorf("%d durations up to %v s, want %d", b.GetCumulativeCount(), b.GetUpperBound(), n)
		}
	}
	if e := got.Exemplars; len(e) != 2 || e[0].Label[0].GetValue() != "b" || got.Bucket[17].Exemplar != e[0] || got.Bucket[23].Exemplar != e[1] {
		t.Errorf("exemplars %v, in the buckets %v", e, got.Bucket)
	}
	if len(got.Bucket) != 24 || got.GetSampleCount() != 7 || math.Abs(got.GetSampleSum()-3602) > 0.001 {
		t.Errorf("%d buckets, %d durations, %v s in all", len(got.Bucket), got.GetSampleCount(), got.GetSampleSum())
	}
	// The native buckets: delta-encoded counts, in spans.
	native, index, count := map[int32]int64{}, int32(0), int64(0)
	deltas := got.PositiveDelta
	for _, span := range got.PositiveSpan {
		index += span.GetOffset()
		for range span.GetLength() {
			count += deltas[0]
			if deltas = deltas[1:]; count > 0 {
				native[index] = count
			}
			index++
		}
	}
	// Bucket i ends at 2^(i/4) s: bucket 0 holds 1 s, and bucket 1 holds 1 s + 1 ns.
	if wanted := map[int32]int64{-64: 1, -62: 1, 0: 1, 1: 1, 32: 1}; !maps.Equal(native, wanted) {
		t.Errorf("native buckets %v, want %v", native, wanted)
	}
	if got.GetSchema() != 2 || got.GetZeroCount() != 2 || got.GetZeroThreshold() != math.Exp2(-20) {
		t.Errorf("schema %d, %d durations up to %v s", got.GetSchema(), got.GetZeroCount(), got.GetZeroThreshold())
	}
}

func TestAddedMetricsAreExported(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := newCluster(t).Start("a")
		_, _ = denied.Call(t.Context(), n, new(1), rpc.Key("k")) // fills the histograms
		prom.Add(n, gauge("app", prometheus.Labels{"part": "2"}, seven))
		prom.Add(n, gauge("app", prometheus.Labels{"part": "1"}, seven))
		prom.Add(n, gauge("zoo", nil, seven))
		extension.Of(n).Metrics.Add(func(s *metrics.Sink) {
			s.Family("module_total", "A count.")
			s.Counter(3)
		})
		time.Sleep(time.Second)
		synctest.Wait() // the counters stay constant between the two scrapes
		got := ownText(t, n.WriteMetrics)
		wantLines(t, got, `app{part="1"} 7`, `app{part="2"} 7`, "zoo 7", "module_total 3", "meshnode_ready 1")
		if want := libraryText(t, prom.Collector(n)); got != want {
			t.Errorf("got:\n%s\nwant:\n%s", got, want)
		}
	})
}

func TestAddedMetricCannotReplaceBuiltin(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := newCluster(t).Start("a")
		prom.Add(n, gauge("meshnode_ready", nil, seven))
		var text strings.Builder
		if n.WriteMetrics(&text) == nil {
			t.Error("no error for a reserved name")
		}
		wantLines(t, text.String(), "meshnode_ready 1")
	})
}

func TestMetricsMethodSurvivesDuplicateCollector(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := newCluster(t).Start("a")
		twice := gauge("twice", nil, seven)
		prom.Add(n, twice)
		prom.Add(n, twice)
		reply, err := adminrpc.Metrics.Call(t.Context(), n, &adminrpc.MetricsRequest{})
		if err != nil {
			t.Fatal(err)
		}
		wantLines(t, reply.Text, "twice 7", "meshnode_ready 1")
	})
}

func TestPanickingCollectorsDoNotAffectOthers(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := newCluster(t).Start("a")
		prom.Add(n, collectorFunc(func() { panic("in Collect") }))
		prom.Add(n, collectorFunc(runtime.Goexit))
		prom.Add(n, gauge("bad", nil, func() float64 { panic("in Write") }))
		prom.Add(n, gauge("good", nil, seven))
		wantLines(t, ownText(t, n.WriteMetrics), "good 7", "meshnode_ready 1")
		if got := n.Stats()["panics"]; got != 3 {
			t.Errorf("counted %d panics, want 3", got)
		}
	})
}

func TestScrapesDoNotPileUpInBlockedCollector(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		n := newCluster(t).Start("a")
		runs, release := make(chan struct{}, 10), make(chan struct{})
		prom.Add(n, collectorFunc(func() { runs <- struct{}{}; <-release }))
		prom.Add(n, gauge("good", nil, seven))
		for range 3 {
			start := time.Now()
			wantLines(t, ownText(t, n.WriteMetrics), "good 7")
			if took := time.Since(start); took != 5*time.Second {
				t.Errorf("the scrape took %v, want 5s", took)
			}
		}
		if len(runs) != 1 {
			t.Errorf("the blocked collector ran %d times, want 1", len(runs))
		}
		close(release)
		if ownText(t, n.WriteMetrics); len(runs) != 2 {
			t.Errorf("after its release, the collector has run %d times, want 2", len(runs))
		}
	})
}

func TestNodesShareRegistry(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		c := newCluster(t)
		registry := prometheus.NewRegistry()
		for _, name := range []string{"a", "b"} {
			prometheus.WrapRegistererWith(prometheus.Labels{"node": name}, registry).MustRegister(prom.Collector(c.Start(name)))
		}
		c.Agree()
		wantLines(t, libraryText(t, registry), `meshnode_ready{node="a"} 1`, `meshnode_ready{node="b"} 1`)
	})
}

func TestClientMetrics(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		cluster := newCluster(t)
		n := cluster.Start("a")
		c, err := client.Dial(t.Context(), n.Addr().String(), client.Config{Cluster: cluster.Name(), Network: cluster.Network("client")})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		_, _ = denied.Call(t.Context(), c, new(1)) // makes the client fetch the routing table
		time.Sleep(time.Second)
		if _, err := denied.Call(t.Context(), c, new(1), rpc.Key("k")); err == nil {
			t.Fatal("the call succeeded")
		}
		wantLines(t, libraryText(t, prom.Collector(c)),
			`meshnode_calls_total{code="PermissionDenied",destination="Key",method="test.Denied",role="client"} 1`)
	})
}
