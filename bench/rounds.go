package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// plan describes what one run measures.
type plan struct {
	peers    []peerType
	baseline string // the peer that ratios refer to
	size     int
	callers  []int
	rounds   int
	timing   timing
}

// row is one line of the result: medians over the rounds.
type row struct {
	Peer    string  `json:"peer"`
	Size    int     `json:"size"`
	Callers int     `json:"callers"`
	Calls   float64 `json:"calls_per_s"`
	P50     float64 `json:"p50_us"`
	P99     float64 `json:"p99_us"`
	// Ratios to the baseline; 0 if that was not measured.
	Ratio    float64 `json:"rate_ratio,omitempty"`
	P50Ratio float64 `json:"p50_ratio,omitempty"`
}

// run performs all measurements, and reports each round with one line of progress. Failed
// measurements are listed in the error and omitted from the rows.
func (p plan) run(ctx context.Context, progress io.Writer) ([]row, error) {
	results := make(map[cell][]sample)
	var failed []error
	for round := range p.rounds {
		fmt.Fprintf(progress, "round %d of %d\n", round+1, p.rounds)
		for _, callers := range p.callers {
			for i := range p.peers {
				peer := p.peers[(i+round)%len(p.peers)]
				c := cell{peer.name, p.size, callers}
				s, err := measureCell(ctx, peer, c, p.timing)
				switch {
				case ctx.Err() != nil:
					return nil, context.Cause(ctx)
				case err != nil:
					failed = append(failed, fmt.Errorf("round %d: %v: %w", round+1, c, err))
				default:
					s.round = round
					results[c] = append(results[c], s)
				}
			}
		}
	}
	return p.rows(results), errors.Join(failed...)
}

// measureCell starts a peer, measures one cell and closes the peer.
func measureCell(ctx context.Context, peer peerType, c cell, t timing) (sample, error) {
	p, err := peer.start(ctx)
	if err != nil {
		return sample{}, err
	}
	defer p.Close()
	runtime.GC()
	return measure(ctx, p, c, t)
}

// rows returns the medians, sorted by callers and calls/s.
func (p plan) rows(results map[cell][]sample) []row {
	rate := func(s sample) float64 { return s.callsPerSecond }
	p50 := func(s sample) float64 { return benchkit.Micros(s.p50) }
	var out []row
	for c, samples := range results {
		baseline := results[cell{p.baseline, c.size, c.callers}]
		out = append(out, row{
			Peer: c.peer, Size: c.size, Callers: c.callers,
			Calls: benchkit.MedianOf(samples, rate), Ratio: ratio(samples, baseline, rate),
			P50: benchkit.MedianOf(samples, p50), P50Ratio: ratio(samples, baseline, p50),
			P99: benchkit.MedianOf(samples, func(s sample) float64 { return benchkit.Micros(s.p99) }),
		})
	}
	slices.SortFunc(out, func(a, b row) int {
		return cmp.Or(
			cmp.Compare(slices.Index(p.callers, a.Callers), slices.Index(p.callers, b.Callers)),
			cmp.Compare(b.Calls, a.Calls), cmp.Compare(a.Peer, b.Peer),
		)
	})
	return out
}

// ratio returns the median over the rounds of a value relative to the baseline, or 0 if the
// baseline was not measured.
func ratio(samples, baseline []sample, value func(sample) float64) float64 {
	var ratios []float64
	for _, s := range samples {
		for _, l := range baseline {
			if l.round == s.round {
				ratios = append(ratios, value(s)/value(l))
			}
		}
	}
	return benchkit.Median(ratios)
}
