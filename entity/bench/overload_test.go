//go:build unix

package main

import (
	"math"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestPoissonLoadDoesNotWaitForReplies(t *testing.T) {
	const calls = 100
	var arrived atomic.Int64
	enough := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if arrived.Add(1) == calls {
			close(enough)
		}
		<-enough
		w.Header().Set("Mesh-Outcome", "not-executed")
		w.WriteHeader(http.StatusTooManyRequests)
	}))
	defer server.Close()
	gateway := &gatewayClient{url: server.URL}
	defer gateway.closeIdle()

	load := poissonLoad{gateways: []*gatewayClient{gateway}, method: "busy.Work", keys: 10}
	got := tallyOf(load.run(t.Context(), []phase{{2000, 100 * time.Millisecond}}), 0, forever)
	if got.total < calls || got.counts[rejected] != int(arrived.Load()) {
		t.Errorf("%d calls arrived; the outcomes are %v: %q", arrived.Load(), got.counts, got.problems)
	}
}

func TestArrivalsFollowTheRateOfEachPhase(t *testing.T) {
	phases := []phase{{100, 100 * time.Second}, {500, 100 * time.Second}}
	var counts [2]float64
	arrivals(seededRandom(1), phases, func(due time.Duration) bool {
		counts[due/(100*time.Second)]++
		return true
	})
	for i, p := range phases {
		if rate := counts[i] / p.duration.Seconds(); math.Abs(rate/p.rate-1) > 0.03 {
			t.Errorf("phase %d: got %v calls per second, want %v", i, rate, p.rate)
		}
	}
}

func TestLateReplyIsNotGoodput(t *testing.T) {
	if got, _ := classify(gatewayResponse{status: http.StatusOK}, nil, callDeadline+1); got != timedOut {
		t.Errorf("got the outcome %d, want %d", got, timedOut)
	}
}

func TestPlotNamesEachSweep(t *testing.T) {
	path := filepath.Join(t.TempDir(), "plot.svg")
	err := writePlot(path, [][]sweepPoint{
		{{Language: "go", Shape: "pool", HandlerMS: 10, Capacity: 1, Load: 1}},
		{{Language: "python", Shape: "block", HandlerMS: 100, Capacity: 1, Load: 2}},
	})
	if err != nil {
		t.Fatal(err)
	}
	svg, _ := os.ReadFile(path)
	for _, want := range []string{">go<", ">python<", ">pool, 10 ms<", ">block, 100 ms<"} {
		if !strings.Contains(string(svg), want) {
			t.Errorf("the plot lacks %s", want)
		}
	}
}
