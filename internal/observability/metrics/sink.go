package metrics

import (
	"slices"
	"strconv"
	"strings"
)

// Collect is a collector: a function that adds its current values to a Sink on each scrape.
type Collect func(*Sink)

// Sink records the output of a collector. It is not safe for concurrent use.
type Sink struct {
	families []Family
	current  string // the name of the current family
	// visit, if set, receives the counter samples, and the Sink records nothing.
	visit func(family string, count uint64, labels []string)
}

// Family is a group of samples with the same metric name and label names.
type Family struct {
	Name, Help string
	Labels     []string // label names
	Samples    []Sample
}

// Type is a metric type, spelled as in the Prometheus text format.
type Type string

const (
	TypeCounter   Type = "counter"
	TypeGauge     Type = "gauge"
	TypeHistogram Type = "histogram"
)

// Sample is the value of one time series at the time of a scrape.
type Sample struct {
	Type      Type
	Labels    []string   // label values in valid UTF-8, in the order of Family.Labels
	Value     float64    // for a counter or gauge
	Histogram *Snapshot  // for a histogram
	Exemplars []Exemplar // for a histogram
}

// Family starts a metric family. Each sample that follows must have one value per label. A name can
// be started again with other labels, but must keep its help text.
func (s *Sink) Family(name, help string, labels ...string) {
	s.current = name
	if s.visit == nil {
		s.families = append(s.families, Family{Name: name, Help: help, Labels: slices.Clone(labels)})
	}
}

func (s *Sink) Counter(v uint64, labels ...string) {
	if s.visit != nil {
		s.visit(s.current, v, labels)
	}
	s.add(Sample{Type: TypeCounter, Value: float64(v)}, labels)
}

func (s *Sink) Gauge(v float64, labels ...string) {
	s.add(Sample{Type: TypeGauge, Value: v}, labels)
}

// Histogram adds a snapshot of h to the current family, unless h is empty. It is exported in
// seconds.
func (s *Sink) Histogram(h *Histogram, labels ...string) {
	if s.visit != nil {
		return
	}
	snapshot := new(Snapshot)
	if h.Snapshot(snapshot); snapshot.Count() > 0 {
		s.add(Sample{Type: TypeHistogram, Histogram: snapshot, Exemplars: h.latestExemplars()}, labels)
	}
}

func (s *Sink) add(sample Sample, labels []string) {
	if s.visit != nil {
		return
	}
	sample.Labels = make([]string, len(labels))
	for i, value := range labels {
		sample.Labels[i] = strings.ToValidUTF8(value, "\uFFFD")
	}
	f := &s.families[len(s.families)-1]
	f.Samples = append(f.Samples, sample)
}

// ByStatus counts responses by HTTP status code. Index 0 counts missing and out-of-range codes.
type ByStatus [600]Counter

func (b *ByStatus) Add(status int) {
	if status < 0 || status >= len(b) {
		status = 0
	}
	b[status].Add(1)
}

// Counters adds the non-zero counts of b to the current family, whose only label must be the
// status code.
func (s *Sink) Counters(b *ByStatus) {
	for status := range b {
		if n := b[status].Load(); n > 0 {
			s.Counter(n, strconv.Itoa(status))
		}
	}
}
