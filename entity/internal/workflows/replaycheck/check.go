// Package replaycheck replays the open runs in a backup against new code, and reports those that a deploy would pause.
// It drives the engine's machine, but has no store and never calls Instance.Step, so a check has no effects.
package replaycheck

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"github.com/meshnode/meshnode/entity/internal/maintenance/stored"
	"github.com/meshnode/meshnode/entity/internal/maintenance/transfer"
	"github.com/meshnode/meshnode/entity/internal/workflows/engine"
	"github.com/meshnode/meshnode/rpc"
)

// concurrency is the number of replays that hides the round trips to an app.
const concurrency = 16

// Code has engine.Config.Open for each workflow of the new code, by name.
type Code map[string]func(id string) engine.Instance

// Config configures a check.
type Config struct {
	Code Code
	// Only names the workflows to check. If it is empty, all are.
	Only []string
	// Progress, unless nil, is called after each run. Its calls do not overlap.
	Progress func(checked, total int)
}

// Mismatch is an open run that differs from the new code.
type Mismatch struct {
	Workflow string `json:"workflow"`
	ID       string `json:"id"`
	Status   string `json:"status"`
	Reason   string `json:"reason"`
}

// Report is the result of a complete check. Invariant: its lists are sorted by workflow and id, and are not nil.
type Report struct {
	Checked    int        `json:"checked"`
	Mismatches []Mismatch `json:"mismatches"`
	// Warnings has the runs that go on, but keep an old duration.
	Warnings []Mismatch `json:"warnings"`
}

// Cluster checks the open runs of a cluster, as of one instant. It first copies them to a temporary file, so that slow
// code does not hold the store's snapshot open.
func Cluster(ctx context.Context, c rpc.Caller, cfg Config) (*Report, error) {
	file, remove, err := transfer.TempFile()
	if err != nil {
		return nil, err
	}
	defer remove()
	snapshot, closeStream, err := stored.Snapshot(ctx, c, stored.Selection{OpenRuns: true})
	if err != nil {
		return nil, fmt.Errorf("cannot read the open runs from the cluster's store: %w", err)
	}
	defer closeStream()
	size, err := io.Copy(file, snapshot)
	if err != nil {
		return nil, fmt.Errorf("cannot copy the open runs from the cluster's store: %w", err)
	}
	return Backup(ctx, io.NewSectionReader(file, 0, size), cfg)
}

// Backup checks the open runs of a backup. An error means that the check is incomplete.
func Backup(ctx context.Context, from io.Reader, cfg Config) (*Report, error) {
	for _, name := range cfg.Only {
		if cfg.Code[name] == nil { // A misspelled name must not pass as a workflow without runs.
			return nil, rpc.Errorf(rpc.NotFound, "the new code has no workflow %q", name)
		}
	}
	report := &Report{Mismatches: []Mismatch{}, Warnings: []Mismatch{}}
	var mu sync.Mutex
	replays, ctx := errgroup.WithContext(ctx)
	replays.SetLimit(concurrency)
	memory := semaphore.NewWeighted(maxJournalBytes)
	err := readRuns(ctx, from, cfg.Only, func(r *run, total int) error {
		if err := memory.Acquire(ctx, r.bytes); err != nil {
			return err
		}
		replays.Go(func() error {
			defer memory.Release(r.bytes)
			reason, err := r.check(ctx, cfg.Code)
			if err != nil {
				return fmt.Errorf("the check has stopped at %s %.128q: %w", r.id.Kind, r.id.Key, err)
			}
			mu.Lock()
			defer mu.Unlock()
			report.Checked++
			if reason != "" {
				report.Mismatches = append(report.Mismatches, Mismatch{Workflow: r.id.Kind, ID: r.id.Key, Status: r.Status, Reason: reason})
			}
			for _, text := range r.keptDurations {
				report.Warnings = append(report.Warnings, Mismatch{Workflow: r.id.Kind, ID: r.id.Key, Status: r.Status, Reason: text})
			}
			if cfg.Progress != nil {
				cfg.Progress(report.Checked, total)
			}
			return nil
		})
		return nil
	})
	if err = cmp.Or(replays.Wait(), err); err != nil {
		return nil, err
	}
	for _, list := range [][]Mismatch{report.Mismatches, report.Warnings} {
		slices.SortStableFunc(list, func(a, b Mismatch) int {
			return cmp.Or(cmp.Compare(a.Workflow, b.Workflow), cmp.Compare(a.ID, b.ID))
		})
	}
	return report, nil
}
