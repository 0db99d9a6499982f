package metrics

import (
	"io"
	"math"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
)

// Collect is a collector that runs a function for each scrape. It describes no metrics in advance,
// because they depend on what was counted.
type Collect func(*Sink)

// Describe implements prometheus.Collector.
func (c Collect) Describe(chan<- *prometheus.Desc) {}

// Collect implements prometheus.Collector.
func (c Collect) Collect(to chan<- prometheus.Metric) { c(&Sink{to: to}) }

// EachCounter runs c and calls visit for each sample of a counter, instead of exporting it.
func (c Collect) EachCounter(visit func(family string, count uint64, labels []string)) {
	c(&Sink{visit: visit})
}

// Sink takes the metrics of one scrape.
type Sink struct {
	to    chan<- prometheus.Metric
	desc  *prometheus.Desc // of the current family
	name  string
	visit func(family string, count uint64, labels []string) // set instead of to by EachCounter
}

// Family begins a metric family. Each sample that follows has a value for each of the labels. A
// family can begin again with other labels, but the same help.
func (s *Sink) Family(name, help string, labels ...string) {
	s.name, s.desc = name, prometheus.NewDesc(name, help, labels, nil)
}

// Counter adds a sample of a number that only grows.
func (s *Sink) Counter(v uint64, labels ...string) {
	if s.visit != nil {
		s.visit(s.name, v, labels)
	}
	s.send(prometheus.NewConstMetric(s.desc, prometheus.CounterValue, float64(v), valid(labels)...))
}

// Gauge adds a sample of a value that goes up and down.
func (s *Sink) Gauge(v float64, labels ...string) {
	s.send(prometheus.NewConstMetric(s.desc, prometheus.GaugeValue, v, valid(labels)...))
}

// Histogram adds a histogram in seconds, unless it is empty.
func (s *Sink) Histogram(of *Histogram, labels ...string) {
	h := new(Snapshot)
	if of.Snapshot(h); h.Count() == 0 {
		return
	}
	exact := make(map[int]int64)
	for i, n := range h.Counts[1:] {
		if n > 0 {
			exact[i+1+firstOctave*perOctave] = int64(n)
		}
	}
	m, err := prometheus.NewConstNativeHistogram(s.desc, h.Count(), h.Sum.Seconds(), exact, nil, h.Counts[0],
		nativeSchema, math.Exp2(firstOctave), time.Time{}, valid(labels)...)
	m = histogram{m, h.classic()}
	if examples := of.examples.Load().exemplars(); err == nil && len(examples) > 0 {
		m, err = prometheus.NewMetricWithExemplars(m, examples...)
	}
	s.send(m, err)
}

// exemplars returns the examples as the client library has them.
func (e *examples) exemplars() (all []prometheus.Exemplar) {
	if e == nil {
		return nil
	}
	for i := range e {
		if one := e[i].Load(); one != nil {
			all = append(all, prometheus.Exemplar{Value: one.took.Seconds(), Labels: prometheus.Labels{"trace_id": one.trace}, Timestamp: one.at})
		}
	}
	return all
}

// Add adds metrics of a collector.
func (s *Sink) Add(all []prometheus.Metric) {
	for _, m := range all {
		s.send(m, nil)
	}
}

func (s *Sink) send(m prometheus.Metric, err error) {
	if err != nil {
		m = prometheus.NewInvalidMetric(s.desc, err)
	}
	if s.to != nil {
		s.to <- m
	}
}

// valid replaces what no label may hold.
func valid(labels []string) []string {
	for i, l := range labels {
		labels[i] = strings.ToValidUTF8(l, "\uFFFD")
	}
	return labels
}

// histogram is a native histogram that has the classic buckets too, for servers that do not take
// native ones.
type histogram struct {
	prometheus.Metric
	classic []*dto.Bucket
}

// Write implements prometheus.Metric.
func (h histogram) Write(m *dto.Metric) error {
	if err := h.Metric.Write(m); err != nil {
		return err
	}
	m.Histogram.Bucket, m.Histogram.CreatedTimestamp = h.classic, nil
	return nil
}

// The classic buckets end at powers of two, from 15 µs to 64 s.
const firstClassic, lastClassic = -16, 6

func (s *Snapshot) classic() []*dto.Bucket {
	var all []*dto.Bucket
	var sum uint64
	for i, n := range s.Counts {
		sum += n
		if octave := firstOctave + i/perOctave; i%perOctave == 0 && octave >= firstClassic && octave <= lastClassic {
			all = append(all, &dto.Bucket{CumulativeCount: new(sum), UpperBound: new(math.Exp2(float64(octave)))})
		}
	}
	return all
}

// WriteText writes the metrics of a collector in the text format of Prometheus. If some of them
// cannot be written, it writes the others and returns an error.
func WriteText(out io.Writer, c prometheus.Collector) error {
	registry := prometheus.NewRegistry()
	if err := registry.Register(c); err != nil {
		return err
	}
	families, err := registry.Gather()
	for _, f := range families {
		if _, err := expfmt.MetricFamilyToText(out, f); err != nil {
			return err
		}
	}
	return err
}

// written is a metric whose value is known.
type written struct {
	desc  *prometheus.Desc
	value *dto.Metric
	err   error
}

// Written returns a metric with the value that m has now.
func Written(m prometheus.Metric) prometheus.Metric {
	w := written{desc: m.Desc(), value: new(dto.Metric)}
	w.err = m.Write(w.value)
	return w
}

// Desc implements prometheus.Metric.
func (w written) Desc() *prometheus.Desc { return w.desc }

// Write implements prometheus.Metric.
func (w written) Write(m *dto.Metric) error {
	v := w.value
	m.Label, m.Gauge, m.Counter, m.Summary, m.Untyped, m.Histogram, m.TimestampMs = v.Label, v.Gauge, v.Counter, v.Summary, v.Untyped, v.Histogram, v.TimestampMs
	return w.err
}
