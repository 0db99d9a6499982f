package workflow

import (
	"context"
	"io"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/entity/internal/workflows/engine"
	"github.com/meshnode/meshnode/entity/internal/workflows/replaycheck"
	"github.com/meshnode/meshnode/rpc"
)

// Code is a workflow with its function, for Check. It is immutable.
type Code struct {
	name string
	open func(id string) engine.Instance
}

// Code pairs the workflow with the function that you are going to pass to Handle.
func (w Workflow[In, Out]) Code(fn func(run *Run, input In) (Out, error)) Code {
	return Code{w.name, opener(zerolog.Nop(), fn)}
}

// Runs selects the open runs for Check. Set exactly one of Cluster and Backup.
type Runs struct {
	Cluster rpc.Caller // a node or a client; with TLS, it needs the role admin
	Backup  io.Reader  // a file of 'meshnode store backup', decrypted
	// Only names the workflows to check, if other programs serve the rest. The default is all.
	Only []string
}

// Mismatch is an open run that differs from the new code.
type Mismatch struct {
	Workflow string
	ID       string
	Status   string // before the deploy
	Reason   string
}

// CheckReport is the result of Check. Its mismatches are sorted by workflow and id.
type CheckReport struct {
	Checked    int        // open runs
	Mismatches []Mismatch // the new code cannot continue them
	Warnings   []Mismatch // they go on, but a pending sleep or timeout keeps its old duration
}

// Check replays open runs against new code, before you deploy it. It executes no step, sends no call, and changes no run.
// It fails with FailedPrecondition if a run would pause, or if its workflow is not in code; the report then has all such
// runs. If the check could not be completed, the report is empty.
func Check(ctx context.Context, runs Runs, code ...Code) (report CheckReport, err error) {
	cfg := replaycheck.Config{Code: replaycheck.Code{}, Only: runs.Only}
	for _, c := range code {
		cfg.Code[c.name] = c.open
	}
	var found *replaycheck.Report
	switch {
	case (runs.Cluster == nil) == (runs.Backup == nil):
		err = rpc.Errorf(rpc.InvalidArgument, "workflow.Check: set exactly one of Runs.Cluster and Runs.Backup")
	case runs.Cluster != nil:
		found, err = replaycheck.Cluster(ctx, runs.Cluster, cfg)
	default:
		found, err = replaycheck.Backup(ctx, runs.Backup, cfg)
	}
	if err != nil {
		return report, err
	}

	report.Checked = found.Checked
	for _, m := range found.Warnings {
		report.Warnings = append(report.Warnings, Mismatch(m))
	}
	for _, m := range found.Mismatches {
		report.Mismatches = append(report.Mismatches, Mismatch(m))
	}
	if len(report.Mismatches) == 0 {
		return report, nil
	}
	first := report.Mismatches[0]
	return report, rpc.Errorf(rpc.FailedPrecondition, "the new code cannot continue %d of %d open runs; the first is %s %.128q: %s",
		len(report.Mismatches), report.Checked, first.Workflow, first.ID, first.Reason)
}
