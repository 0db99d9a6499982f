package replaycheck

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/entity/internal/workflows/engine"
	"github.com/meshnode/meshnode/entity/internal/workflows/machine"
	"github.com/meshnode/meshnode/internal/base/pause"
)

// A replay starts again if its instance is lost, because a slow app that misses a ping takes no calls for a while.
const (
	maxLosses   = 20
	lossBackoff = 500 * time.Millisecond
)

// check returns why the code cannot continue the run, or "".
func (r *run) check(ctx context.Context, code Code) (reason string, err error) {
	open := code[r.id.Kind]
	if open == nil {
		return "the new code lacks this workflow; keep it until its runs have ended. If another app serves it, name the workflows to check", nil
	}
	for losses := 0; ; losses++ {
		reason, err = r.replay(ctx, open(r.id.Key))
		if !errors.Is(err, engine.ErrLost) || losses == maxLosses || !pause.Sleep(ctx, lossBackoff) {
			return reason, err
		}
	}
}

// replay does what an execution does when it loads the run, and discards the machine's changes.
func (r *run) replay(ctx context.Context, instance engine.Instance) (reason string, _ error) {
	defer instance.Close()
	defer func() {
		if p := recover(); p != nil { // The machine trusts its journal, but this one comes from a file.
			reason = fmt.Sprint("the journal is damaged: ", p)
		}
	}()
	journal, err := r.journal()
	if err != nil {
		return fmt.Sprint("the journal is damaged: ", err), nil
	}

	now := machine.Instant{Wall: time.Now().UnixMilli()}
	m := machine.Replay(r.id.Key, journal, new(machine.Machine))
	if r.CancelRequested {
		m.CancelRun(now)
	}
	for seed := m.Seed(); m.Replaying(); seed = "" {
		turn := engine.NextTurn(m, seed)
		result, err := turn.Take(ctx, instance)
		if err != nil {
			return "", fmt.Errorf("its function, or another run's, blocks or crashes outside its steps: %w", err)
		}
		if mismatch := turn.Apply(m, now, result); mismatch != nil {
			return fmt.Sprint(mismatch), nil
		}
		// Such a journal, as of a queued run, matches any code, even if that rejects its input.
		if hasOnlyStart := len(journal) == 1; hasOnlyStart && !r.CancelRequested {
			for _, reaction := range result.Reactions {
				if end := reaction.End; end != nil && end.Error != nil {
					return fmt.Sprint("it would fail before its first step: ", end.Error.Err().Message), nil
				}
			}
		}
	}
	r.keptDurations = m.KeptDurations()
	return "", nil
}
