package metrics

import (
	"io"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

func TestBucketsHoldWhatIsBelowTheirBound(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 100_000 {
		d := time.Duration(math.Exp(random.Float64() * math.Log(float64(130*time.Second))))
		i := bucketOf(d)
		if d > UpperBound(i) || i > 0 && d <= UpperBound(i-1) {
			t.Fatalf("%v is in bucket %d, from %v to %v", d, i, UpperBound(i-1), UpperBound(i))
		}
	}
	for i := range Buckets - 1 {
		if end := UpperBound(i); bucketOf(end) != i || bucketOf(end+1) != i+1 {
			t.Errorf("bucket %d ends at %v, but bucketOf returns %d there and %d behind", i, end, bucketOf(end), bucketOf(end+1))
		}
	}
	for i := 1; i < Buckets-1; i++ {
		if UpperBound(i) <= UpperBound(i-1) {
			t.Fatalf("bucket %d ends at %v, the one before at %v", i, UpperBound(i), UpperBound(i-1))
		}
	}
	for _, d := range []time.Duration{-time.Second, 0, time.Hour, math.MaxInt64} {
		new(Histogram).Observe(d)
	}
}

func TestQuantile(t *testing.T) {
	var h Histogram
	random := rand.New(rand.NewPCG(3, 4))
	var all []time.Duration
	for range 10_000 {
		d := time.Duration(random.ExpFloat64() * float64(5*time.Millisecond))
		all = append(all, d)
		h.Observe(d)
	}
	slices.Sort(all)
	var s Snapshot
	h.Snapshot(&s)
	for _, q := range []float64{0.5, 0.9, 0.95, 0.99} {
		got, want := s.Quantile(q), all[int(q*10_000)]
		if got < want-want/100 || got > want+want/3 {
			t.Errorf("the %v quantile is %v, want %v or up to a third more", q, got, want)
		}
	}
	if got := (&Snapshot{}).Quantile(0.5); got != 0 {
		t.Errorf("without durations: %v", got)
	}
}

// Durations from long ago do not count.
func TestRecent(t *testing.T) {
	var h Histogram
	r := NewRecent(&h, 0.95)
	if got := r.Value(0); got != 0 {
		t.Errorf("without durations: %v", got)
	}
	now := time.Duration(0)
	feed := func(d, span time.Duration) {
		for end := now + span; now < end; now += 10 * time.Millisecond {
			h.Observe(d)
			r.Value(now)
		}
	}
	feed(10*time.Millisecond, 30*time.Second)
	if got := r.Value(now); got < 10*time.Millisecond || got > 13*time.Millisecond {
		t.Errorf("of 10 ms: %v", got)
	}
	feed(time.Millisecond, 30*time.Second)
	if got := r.Value(now); got < time.Millisecond || got > 1300*time.Microsecond {
		t.Errorf("30 s later, of 1 ms: %v", got)
	}
}

// exposed returns what a registry gets from a collector.
func exposed(t *testing.T, c Collect) map[string]*dto.MetricFamily {
	t.Helper()
	registry := prometheus.NewRegistry()
	registry.MustRegister(c)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]*dto.MetricFamily)
	for _, f := range families {
		all[f.GetName()] = f
	}
	return all
}

// A histogram has native buckets and classic ones, which count the same durations.
func TestHistogramIsNativeAndClassic(t *testing.T) {
	var h Histogram
	for _, d := range []time.Duration{0, 500, 15 * time.Microsecond, 20 * time.Microsecond, time.Second, time.Second + 1, time.Hour} {
		h.Observe(d)
	}
	h.Example(time.Second+1, "a", time.Now())
	h.Example(time.Second+2, "b", time.Now()) // in the place of the one before
	h.Example(time.Hour, "c", time.Now())
	got := exposed(t, func(s *Sink) {
		s.Family("a_seconds", "Time.", "method")
		s.Histogram(&h, "m")
	})["a_seconds"].Metric[0].Histogram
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
	// The native buckets: differences of counts, in spans with gaps between them.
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
	// Bucket i ends at 2^(i/4) s: 0 has 1 s, and 1 what is just above it.
	if wanted := map[int32]int64{-64: 1, -62: 1, 0: 1, 1: 1, 32: 1}; !maps.Equal(native, wanted) {
		t.Errorf("native buckets %v, want %v", native, wanted)
	}
	if got.GetSchema() != 2 || got.GetZeroCount() != 2 || got.GetZeroThreshold() != math.Exp2(-20) {
		t.Errorf("schema %d, %d durations up to %v s", got.GetSchema(), got.GetZeroCount(), got.GetZeroThreshold())
	}
}

func TestWriteText(t *testing.T) {
	var status ByStatus
	status.Add(404)
	status.Add(-1)
	collect := Collect(func(s *Sink) {
		s.Family("a_total", "Calls,\nall \\ of them.", "method")
		s.Counter(3, `odd "name"\`+"\n\xff")
		s.Family("b", "A limit.")
		s.Gauge(1.5)
		s.Family("c_total", "Responses.", "status")
		s.Counters(&status)
	})
	var out strings.Builder
	if err := WriteText(&out, collect); err != nil {
		t.Fatal(err)
	}
	if want := `# HELP a_total Calls,\nall \\ of them.
# TYPE a_total counter
a_total{method="odd \"name\"\\\n` + "\uFFFD" + `"} 3
# HELP b A limit.
# TYPE b gauge
b 1.5
# HELP c_total Responses.
# TYPE c_total counter
c_total{status="0"} 1
c_total{status="404"} 1
`; out.String() != want {
		t.Errorf("wrote\n%s\nwant\n%s", out.String(), want)
	}
	if WriteText(brokenPipe{}, collect) == nil {
		t.Error("no error from a broken pipe")
	}
	out.Reset()
	err := WriteText(&out, Collect(func(s *Sink) {
		s.Family("a", "One label.", "label")
		s.Gauge(1)
		s.Family("b", "No label.")
		s.Gauge(2)
	}))
	if err == nil || !strings.Contains(out.String(), "\nb 2\n") {
		t.Errorf("a sample without its label: %v, and of the others\n%s", err, out.String())
	}
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

func BenchmarkObserve(b *testing.B) {
	var h Histogram
	b.RunParallel(func(pb *testing.PB) {
		d := time.Duration(1)
		for pb.Next() {
			d = (d*7 + 13) % time.Second
			h.Observe(d)
		}
	})
}
