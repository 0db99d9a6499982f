package metrics

import (
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rs/zerolog"
)

func TestBucketBounds(t *testing.T) {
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
			t.Errorf("bucket %d ends at %v, but bucketOf returns %d there and %d just above", i, end, bucketOf(end), bucketOf(end+1))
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
		got, want := s.quantile(q), all[int(q*10_000)]
		if got < want-want/100 || got > want+want/3 {
			t.Errorf("the %v quantile is %v, want %v or up to a third more", q, got, want)
		}
	}
	if got := (&Snapshot{}).quantile(0.5); got != 0 {
		t.Errorf("without durations: %v", got)
	}
}

func TestRecentForgetsOldObservations(t *testing.T) {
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

func TestWriteText(t *testing.T) {
	var status ByStatus
	status.Add(404)
	status.Add(-1)
	r := NewRegistry(func(s *Sink) {
		s.Family("a_total", "Calls,\nall \\ of them.", "method")
		s.Counter(3, `odd "name"\`+"\n\xff")
		s.Family("b", "A limit.")
		s.Gauge(1.5)
		s.Family("c_total", "Responses.", "status")
		s.Counters(&status)
	}, nil, zerolog.Nop())
	var out strings.Builder
	if err := r.WriteText(&out); err != nil {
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
	if r.WriteText(brokenPipe{}) == nil {
		t.Error("no error from a broken pipe")
	}
}

func TestWriteTextSkipsInvalidSamples(t *testing.T) {
	for name, invalid := range map[string]Collect{
		"missing label": func(s *Sink) { s.Family("a", "Help.", "label"); s.Gauge(1) },
		"duplicate":     func(s *Sink) { s.Gauge(1) },
		"other type":    func(s *Sink) { s.Family("b", "Help.", "label"); s.Counter(1, "x") },
		"other help":    func(s *Sink) { s.Family("b", "Other.", "label"); s.Gauge(1, "x") },
	} {
		var out strings.Builder
		err := NewRegistry(func(s *Sink) {
			s.Family("b", "Help.")
			s.Gauge(2)
			invalid(s)
		}, nil, zerolog.Nop()).WriteText(&out)
		if err == nil || out.String() != "# HELP b Help.\n# TYPE b gauge\nb 2\n" {
			t.Errorf("%s: error %v, output:\n%s", name, err, &out)
		}
	}
}

func TestEachCounterRunsOnlyAddedCollectors(t *testing.T) {
	r := NewRegistry(func(*Sink) { t.Error("the registry's own collector ran") }, nil, zerolog.Nop())
	r.AddExternal(func() External { t.Error("an external collector ran"); return nil })
	r.Add(func(s *Sink) {
		s.Family("a", "A gauge.")
		s.Gauge(1)
		s.Family("b_total", "A counter.", "label")
		s.Counter(2, "x")
	})
	var got []string
	r.EachCounter(func(family string, count uint64, labels []string) {
		got = append(got, fmt.Sprintf("%s%v %d", family, labels, count))
	})
	if want := []string{"b_total[x] 2"}; !slices.Equal(got, want) {
		t.Errorf("visited %q, want %q", got, want)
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
