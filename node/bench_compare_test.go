//go:build unix

package node

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// extraMetrics is one more set of the metrics of a call.
type extraMetrics struct {
	*stats.Method
	attempts stats.ByCode
}

// BenchmarkMetrics measures the share of a typed keyed call's CPU time that goes into metrics.
// Rounds of normal calls alternate with rounds in which both sides record ten extra sets of
// metrics. The result is a tenth of the added CPU time, in percent, as the median of all rounds.
func BenchmarkMetrics(b *testing.B) {
	a, z := benchNodes(b, func(*Config) {})
	typed := &benchRequest{ID: 1 << 40, Name: "a name of some length", Score: 0.5, Data: bytes.Repeat([]byte{7}, 24)}
	key := keyOf(a, z.Name())
	for _, handler := range []struct {
		name string
		opts []rpc.MethodOption
	}{{"inline", []rpc.MethodOption{rpc.Inline()}}, {"worker", nil}} {
		var again atomic.Bool
		more := make([]extraMetrics, 10)
		for i := range more {
			more[i].Method = stats.New().Methods.Of("more")
		}
		method := rpc.NewMethod[benchRequest, benchRequest]("bench.Counted-"+handler.name, append(handler.opts, rpc.Idempotent())...)
		method.Handle(z, func(_ context.Context, req *benchRequest) (*benchRequest, error) {
			if again.Load() {
				for i := range more {
					if handler.opts == nil {
						start := coreOf(z).router.Now()
						more[i].Running.Observe(coreOf(z).router.Now() - start)
					}
					more[i].Served.Add(rpc.OK)
				}
			}
			return req, nil
		})
		call := func() error {
			_, err := method.Call(b.Context(), a, typed, rpc.Key(key))
			if again.Load() {
				for i := range more {
					more[i].attempts.Add(rpc.OK)
					more[i].RecordCall(rpc.ToKey, err, 20*time.Microsecond)
				}
			}
			return err
		}
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprintf("%s/c=%d", handler.name, callers), func(b *testing.B) {
				const turns = 20
				var added []float64
				var all [2]time.Duration
				for range turns {
					var took [2]time.Duration
					for i := range took {
						again.Store(i == 1)
						took[i] = spread(b, callers, b.N/turns/2, call)
						all[i] += took[i]
					}
					added = append(added, 100*(took[1].Seconds()/took[0].Seconds()-1)/float64(len(more)))
				}
				slices.Sort(added)
				b.ReportMetric(added[turns/2], "%-of-a-call")
				calls := float64(turns * (b.N/turns/2/callers + 1) * callers)
				b.ReportMetric(float64(all[0].Nanoseconds())/calls, "cpu-ns/call")
				b.ReportMetric(float64((all[1]-all[0]).Nanoseconds())/calls/float64(len(more)), "metrics-ns/call")
			})
		}
	}
}

// BenchmarkClient compares the throughput of a client with that of a member. They take turns, with
// 64 callers each. The figure is the median of all turns.
func BenchmarkClient(b *testing.B) {
	a, z := benchNodes(b, func(*Config) {})
	typed := &benchRequest{ID: 1 << 40, Name: "a name of some length", Score: 0.5, Data: bytes.Repeat([]byte{7}, 24)}
	key := keyOf(a, z.Name())
	client, err := client.Dial(b.Context(), a.Addr().String(), client.Config{})
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	awaitClientView(b, client, 2) // until then, its calls are forwarded
	const turns = 40
	took := func(from rpc.Caller) float64 {
		began := time.Now()
		spread(b, 64, b.N/turns/2, func() error {
			_, err := typedEcho.Call(context.Background(), from, typed, rpc.Key(key))
			return err
		})
		return time.Since(began).Seconds()
	}
	b.ResetTimer()
	var shares []float64
	for range turns {
		shares = append(shares, took(a)/took(client))
	}
	slices.Sort(shares)
	b.ReportMetric(shares[turns/2], "of-a-member")
}

// spread makes n calls, and one more for each of so many callers. It returns the processor time
// that the process took meanwhile.
func spread(b *testing.B, callers, n int, call func() error) time.Duration {
	began := cpuTime(b)
	var wg sync.WaitGroup
	for range callers {
		wg.Go(func() {
			for range n/callers + 1 {
				if err := call(); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	return cpuTime(b) - began
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkScrape measures one scrape of a node that tracks the maximum number of methods.
func BenchmarkScrape(b *testing.B) {
	a, _ := benchNodes(b, func(*Config) {})
	for i := range 200 {
		m := coreOf(a).stats.Methods.Of(fmt.Sprint("bench.Method", i))
		for _, took := range []time.Duration{time.Microsecond, time.Millisecond, time.Second} {
			m.RecordCall(rpc.ToKey, nil, took)
			m.Running.Observe(took)
			m.Served.Add(rpc.OK)
		}
	}
	b.ReportAllocs()
	for b.Loop() {
		if err := a.WriteMetrics(io.Discard); err != nil {
			b.Fatal(err)
		}
	}
}
