package node

import (
	"context"
	"io"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/internal/testcluster"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// Every counter of a node has a help text, and no text is without a counter.
func TestCountersAreExplained(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		l.secure()
		a := l.start("a")
		help := CounterHelp()
		for name := range a.Stats() {
			if help[name] == "" {
				t.Errorf("%s is not explained", name)
			}
			delete(help, name)
		}
		for name := range help {
			t.Errorf("%s is explained, and no counter", name)
		}
	})
}

// Only a call that is sampled is an example of its duration, and only if its trace makes sense.
func TestTraceOf(t *testing.T) {
	t.Parallel()
	const id = "4bf92f3577b34da6a3ce929d0e0e4736"
	for parent, want := range map[string]string{
		"00-" + id + "-00f067aa0ba902b7-01": id, "00-" + id + "-00f067aa0ba902b7-03": id, "00-" + id + "-00f067aa0ba902b7-00": "",
		"00-" + id + "-00f067aa0ba902b7": "", "": "", "00-" + id[:31] + "\xff-00f067aa0ba902b7-01": "",
	} {
		if got := stats.TraceOf(rpc.Metadata{"traceparent": parent}); got != want {
			t.Errorf("%q is of the trace %q, want %q", parent, got, want)
		}
	}
}

// What a collector of the program does wrong costs its own metrics alone, and is counted.
func TestCollectorsAreGuarded(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		a := l.start("a")
		own := prometheus.NewGauge(prometheus.GaugeOpts{Name: "own", Help: "A metric of the program."})
		for _, c := range []prometheus.Collector{broken(func() { panic("no metrics") }), broken(runtime.Goexit), own} {
			a.AddMetrics(c)
		}
		var out strings.Builder
		if err := a.WriteMetrics(&out); err != nil {
			t.Fatal(err)
		}
		if text := out.String(); !strings.Contains(text, "\nown 0\n") || !strings.Contains(text, "\nmeshnode_ready 1\n") || a.Stats()["panics"] != 2 {
			t.Errorf("%d panics, and\n%s", a.Stats()["panics"], text)
		}
	})
}

// A collector that hangs runs once, however often somebody asks for the metrics.
func TestCollectorsThatHang(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a := newLab(t).start("a")
		runs, release := make(chan struct{}, 10), make(chan struct{})
		a.AddMetrics(broken(func() { runs <- struct{}{}; <-release }))
		hung := metrics.Collect(func(s *metrics.Sink) {
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
			defer cancel()
			s.Add(a.collectProgram(ctx, a.stats.Methods.more[0]))
		})
		for range 3 {
			if err := metrics.WriteText(io.Discard, hung); err != nil {
				t.Error(err)
			}
		}
		<-runs
		if close(release); len(runs) != 0 {
			t.Error("it ran again before it had returned")
		}
		if err := a.WriteMetrics(io.Discard); err != nil || len(runs) != 1 {
			t.Errorf("when it returns again: %v, it ran %d times", err, len(runs))
		}
	})
}

// broken is a collector of the program that does not return.
type broken func()

func (broken) Describe(chan<- *prometheus.Desc) {}

func (b broken) Collect(chan<- prometheus.Metric) { b() }

// Two nodes can share a registry.
func TestCollectorsOfOneProcess(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newLab(t)
		registry := prometheus.NewRegistry()
		for _, n := range l.cluster("a", "b") {
			prometheus.WrapRegistererWith(prometheus.Labels{"node": n.Name()}, registry).MustRegister(n.Collector())
		}
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range families {
			if f.GetName() == "meshnode_ready" && len(f.Metric) != 2 {
				t.Errorf("of two nodes: %v", f)
			}
		}
	})
}

// The function of a gauge may panic, which costs no other metric.
func TestGaugeThatPanics(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		a := newLab(t).start("a")
		a.AddMetrics(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "bad"}, func() float64 { panic("a bug") }))
		a.AddMetrics(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "good"}, func() float64 { return 7 }))
		var out strings.Builder
		if err := a.WriteMetrics(&out); err != nil || !strings.Contains(out.String(), "\ngood 7\n") || !strings.Contains(out.String(), "meshnode_ready 1") {
			t.Errorf("%v\n%s", err, out.String())
		}
	})
}
