package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// TestRatioWithinRounds simulates a machine that gets twice as fast with each round. The ratio must
// not change.
func TestRatioWithinRounds(t *testing.T) {
	p := plan{baseline: "limit", size: 64, callers: []int{1}}
	results := map[cell][]sample{}
	for round, speed := range []float64{1000, 2000, 4000} {
		limit, peer := cell{"limit", 64, 1}, cell{"arpc", 64, 1}
		results[limit] = append(results[limit], sample{round: round, callsPerSecond: speed, p50: 3 * time.Microsecond})
		results[peer] = append(results[peer], sample{round: round, callsPerSecond: speed / 4, p50: 6 * time.Microsecond})
	}
	rows := p.rows(results)
	want := []row{
		{Peer: "limit", Size: 64, Callers: 1, Calls: 2000, P50: 3, Ratio: 1, P50Ratio: 1},
		{Peer: "arpc", Size: 64, Callers: 1, Calls: 500, P50: 6, Ratio: 0.25, P50Ratio: 2},
	}
	if !slices.Equal(rows, want) {
		t.Errorf("rows %+v\nwant %+v", rows, want)
	}
}

// TestFailedMeasurement uses a peer that fails in the second of three rounds. The other rounds must
// remain comparable.
func TestFailedMeasurement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rounds := 0
		start := func(took time.Duration, fails bool) func(context.Context) (Peer, error) {
			return func(context.Context) (Peer, error) {
				if fails {
					if rounds++; rounds == 2 {
						return nil, errors.New("broken")
					}
				}
				return fake{took, same}, nil
			}
		}
		p := plan{
			peers:    []peerType{{"limit", start(time.Millisecond, false)}, {"arpc", start(2*time.Millisecond, true)}},
			baseline: "limit", size: 64,
			rounds: 3, callers: []int{4}, timing: timing{time.Second, time.Second},
		}
		rows, err := p.run(t.Context(), io.Discard)
		if err == nil || !strings.Contains(err.Error(), "round 2: arpc, 64 B, 4 callers: broken") {
			t.Errorf("error %v", err)
		}
		if len(rows) != 2 || rows[1].Ratio < 0.49 || rows[1].Ratio > 0.51 {
			t.Errorf("rows %+v", rows)
		}
	})
}

func someRows() []row {
	return []row{
		{"limit", 64, 64, 1234567.8, 39.4, 118, 1, 1},
		{"mesh-typed", 64, 64, 200000, 9.87654, 1500, 0.162, 0.25},
		{"a<b&\"c\"", 64, 512, 999, 5, 6, 0, 0},
	}
}

func TestTables(t *testing.T) {
	var b strings.Builder
	if err := writeTables(&b, someRows(), "limit"); err != nil {
		t.Fatal(err)
	}
	want := `64 B, 64 callers
peer          calls/s  p50 µs  p99 µs  rate / limit  p50 / limit
limit       1,234,568    39.4     118          1.00         1.00
mesh-typed    200,000    9.88   1,500          0.16         0.25

64 B, 512 callers
peer     calls/s  p50 µs  p99 µs  rate / limit  p50 / limit
a<b&"c"      999    5.00    6.00             -            -
`
	if b.String() != want {
		t.Errorf("got\n%s\nwant\n%s", b.String(), want)
	}
}

func TestJSON(t *testing.T) {
	var b bytes.Buffer
	if err := benchkit.WriteJSON(&b, someRows()); err != nil {
		t.Fatal(err)
	}
	var got []map[string]any
	if err := json.Unmarshal(b.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	for _, key := range []string{"peer", "size", "callers", "calls_per_s", "p50_us", "p99_us", "rate_ratio", "p50_ratio"} {
		if _, ok := got[0][key]; !ok {
			t.Errorf("no %q in %v", key, got[0])
		}
	}
	b.Reset()
	if err := benchkit.WriteJSON[row](&b, nil); err != nil || strings.TrimSpace(b.String()) != "[]" {
		t.Errorf("no rows are %q, %v", b.String(), err)
	}
}

// TestRun runs the whole program with two real peers.
func TestRun(t *testing.T) {
	var out, progress bytes.Buffer
	args := []string{
		"calls", "--peers", "meshnode,grpc-go", "--callers", "1,8", "--rounds", "2", "--time", "250ms", "-o", "json",
	}
	if err := run(t.Context(), args, &out, &progress); err != nil {
		t.Fatal(err)
	}
	var rows []row
	if err := json.Unmarshal(out.Bytes(), &rows); err != nil {
		t.Fatal(err)
	}
	if len(rows) != 4 {
		t.Fatalf("%d rows, want 4: %+v", len(rows), rows)
	}
	for _, r := range rows {
		if r.Calls <= 0 || r.P50 <= 0 || r.P99 < r.P50 || r.Ratio <= 0 {
			t.Errorf("row %+v", r)
		}
	}
	if progress.String() != "round 1 of 2\nround 2 of 2\n" {
		t.Errorf("progress %q", progress.String())
	}
}
