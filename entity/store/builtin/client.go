package builtin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/backoff"
	"github.com/meshnode/meshnode/rpc"
)

// batchBytes is the size at which Commit starts another log entry.
const batchBytes = 2 * state.PieceBytes

// Load implements store.Store.
func (s *Store) Load(ctx context.Context, reads []store.Read) ([]store.Value, error) {
	values := make([]store.Value, 0, len(reads))
	for { // a reply is limited in size
		reply, err := s.loadInPieces(ctx, reads[len(values):])
		if err != nil {
			return nil, err
		}
		for i, v := range reply.Values {
			v.Now = reply.Now
			v.SameInstant = i > 0
			values = append(values, v)
		}
		if len(values) >= len(reads) {
			return values, nil
		}
	}
}

// Commit implements store.Store.
func (s *Store) Commit(ctx context.Context, txns []store.Txn) ([]store.Outcome, error) {
	outcomes := make([]store.Outcome, 0, len(txns))
	for {
		n := 0
		for size := 0; n < len(txns) && size < batchBytes; n++ {
			size += txns[n].Size()
		}
		batch, err := s.commitBatch(ctx, txns[:n], false)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes, batch...)
		txns = txns[n:]
		if len(txns) == 0 {
			return outcomes, nil
		}
	}
}

// commitBatch commits txns in one log entry. If full is set, it rejects those that would grow the store.
func (s *Store) commitBatch(ctx context.Context, txns []store.Txn, full bool) ([]store.Outcome, error) {
	req := state.Request{Op: state.Check, Txns: slices.Clone(txns)}
	outcomes := make([]store.Outcome, len(txns))
	for i := range txns {
		if outcomes[i].Err = txns[i].Validate(); outcomes[i].Err == nil && full && state.Grows(&txns[i]) {
			outcomes[i].Err = replica.ErrFull
		}
		if outcomes[i].Err != nil {
			req.Txns[i] = store.Txn{} // keeps the outcomes aligned
		} else if writes(&txns[i]) {
			req.Op = state.Commit
		}
	}
	reply, err := s.commitInPieces(ctx, &req)
	switch {
	case errors.Is(err, replica.ErrFull) && !full:
		return s.commitBatch(ctx, txns, true)
	case len(txns) > 1 && (errors.Is(err, replica.ErrSplit) || errors.Is(err, replica.ErrDamaged)):
		return s.commitHalves(ctx, txns, full)
	case len(txns) == 1 && errors.Is(err, replica.ErrDamaged):
		return []store.Outcome{{Err: err}}, nil
	case err != nil:
		return nil, err
	case len(reply.Outcomes) != len(txns):
		return nil, state.ErrMalformed
	}
	for i := range outcomes {
		if outcomes[i].Err == nil {
			outcomes[i] = reply.Outcomes[i]
		}
		outcomes[i].Now = reply.Now
	}
	return outcomes, nil
}

func (s *Store) commitHalves(ctx context.Context, txns []store.Txn, full bool) (outcomes []store.Outcome, _ error) {
	for half := range slices.Chunk(txns, (len(txns)+1)/2) {
		more, err := s.commitBatch(ctx, half, full)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes, more...)
	}
	return outcomes, nil
}

func writes(t *store.Txn) bool {
	return len(t.Updates)+len(t.Remove)+len(t.Send) > 0 ||
		slices.ContainsFunc(t.Changes, func(c store.Change) bool { return c.Op != store.Check || len(c.Results) > 0 })
}

// Claim implements store.Store. It lowers r.MaxBytes to 4 MiB.
func (s *Store) Claim(ctx context.Context, r store.ClaimRequest) (store.Claims, error) {
	reply, err := s.call(ctx, &state.Request{Op: state.Claim, Claim: r})
	return store.Claims{Messages: reply.Messages, Next: reply.Earliest, Cursor: reply.Cursor, Now: reply.Now}, err
}

// Scan implements store.Store.
func (s *Store) Scan(ctx context.Context, q store.ScanQuery) ([]store.Record, error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	reply, err := s.call(ctx, &state.Request{Op: state.Scan, Scan: q})
	return reply.Records, err
}

// Find implements store.Store.
func (s *Store) Find(ctx context.Context, q store.FindQuery) (store.Matches, error) {
	if q.Limit <= 0 {
		return store.Matches{}, limitError(q.Limit)
	}
	reply, err := s.call(ctx, &state.Request{Op: state.Find, Find: q})
	return reply.Matches, err
}

// Messages implements store.Store.
func (s *Store) Messages(ctx context.Context, q store.MessageQuery) ([]store.Message, error) {
	if q.Limit <= 0 {
		return nil, limitError(q.Limit)
	}
	reply, err := s.call(ctx, &state.Request{Op: state.Messages, Messages: q})
	return reply.Messages, err
}

func limitError(limit int) error { return fmt.Errorf("store: a limit of %d; want at least 1", limit) }

// Backlog implements store.Store.
func (s *Store) Backlog(ctx context.Context) (store.Backlog, error) {
	reply, err := s.call(ctx, &state.Request{Op: state.Backlog})
	reply.Backlog.Now = reply.Now
	return reply.Backlog, err
}

// Info implements store.Store. The store is degraded for a node until its replica has caught up after a start.
func (s *Store) Info(ctx context.Context) (store.Info, error) {
	reply, err := s.call(ctx, &state.Request{Op: state.Info})
	known, _ := s.locator.known()
	if err != nil {
		return store.Info{ID: known.Store}, err
	}
	s.clock.Observe(reply.Now.UnixMicro(), !reply.Resumed)
	return store.Info{ID: known.Store, Now: reply.Now, Resumed: reply.Resumed, Degraded: s.whyBehind(ctx), ClusterVersion: reply.Format - state.FormatOffset}, nil
}

// Timeline implements store.Forked. It changes with each forced recovery.
func (s *Store) Timeline() uint64 {
	known, _ := s.locator.known()
	return known.Epoch
}

// Advance implements store.Store.
func (s *Store) Advance(ctx context.Context, t time.Time) error {
	began := time.Now()
	if _, err := s.Info(ctx); err != nil { // the clock must not become exact while it is behind the leader's
		return err
	}
	s.clock.Observe(t.Add(time.Since(began)).UnixMicro(), true) // the request carries it
	_, err := s.call(ctx, &state.Request{Op: state.Commit})
	return err
}

// EraseResults implements store.Store.
func (s *Store) EraseResults(ctx context.Context, results []store.ResultID) error {
	req := &state.Request{Op: state.EraseResults}
	for _, r := range results {
		req.Reads = append(req.Reads, store.Read{Type: store.ReadResult, Entity: r.Entity, ID: r.Call})
	}
	_, err := s.call(ctx, req)
	return err
}

// Export implements store.Store. It reads from the leader, and fails if that node exits meanwhile.
func (s *Store) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	var failed error // a failure after the export has started; a retry would repeat items
	err := s.retry(ctx, true, func(ctx context.Context, to route, answered func()) error {
		started := false
		err := s.mesh.stream(ctx, exportStream, to.Leader, s.newFrame(to, state.EncodeExportQuery(q)), nil, func(chunk []byte) (err error) {
			if started {
				failed = state.DecodeExport(chunk, yield)
				return failed
			}
			if _, err = decodeReply(chunk, nil); err == nil {
				started = true
				answered()
			}
			return err
		})
		if !started {
			return err
		}
		if failed == nil && err != nil {
			failed = fmt.Errorf("%w: the export from %s was interrupted: %w", store.ErrUnavailable, to.Leader, err)
		}
		return nil
	})
	return cmp.Or(err, failed)
}

// call executes a request on the leader.
func (s *Store) call(ctx context.Context, req *state.Request) (state.Reply, error) {
	if s.dir.conflicts() {
		return state.Reply{}, fmt.Errorf("%w: %s", store.ErrUnavailable, errSplitBrain)
	}
	var reply []byte
	request := req.Encode()
	err := s.retry(ctx, req.Op.IsRepeatable(), func(ctx context.Context, to route, _ func()) (err error) {
		reply, err = s.send(ctx, to, request)
		return err
	})
	if err != nil {
		return state.Reply{}, err
	}
	return state.DecodeReply(reply)
}

// send executes a request at the target, without retries.
func (s *Store) send(ctx context.Context, to route, request []byte) ([]byte, error) {
	if to.Leader == s.node.Name() {
		return s.execute(ctx, to.Group, request, replica.Sender{Format: s.format})
	}
	frame := s.newFrame(to, request)
	frame[formatOffset] = byte(s.format)
	// A read is repeated on a stream if its reply is too large. A claim cannot be, so it starts on one.
	useStream := state.OpOf(request) == state.Claim
	reply, err := decodeReply(s.mesh.call(ctx, to.Leader, frame, useStream))
	if errors.Is(err, errTooLarge) {
		return decodeReply(s.mesh.call(ctx, to.Leader, frame, true))
	}
	return reply, err
}

// attemptFunc makes one attempt at a target. A long-running one calls answered after the first
// reply, so that a change of the leader no longer cancels it.
type attemptFunc func(ctx context.Context, to route, answered func()) error

const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
	// slowAttempt is the delay before an attempt checks whether its target is still the leader.
	// During a leadership transfer, the old leader answers its pending calls much sooner.
	slowAttempt = 200 * time.Millisecond
)

// retry repeats f until the leader has answered. It waits for an election, but not for a quorum that
// is missing. Unless repeatable is set, it repeats only attempts that had no effect.
func (s *Store) retry(ctx context.Context, repeatable bool, f attemptFunc) error {
	for delay := minBackoff; ctx.Err() == nil; delay = backoff.Next(delay, minBackoff, maxBackoff) {
		if s.ctx.Err() != nil {
			return fmt.Errorf("%w: it is closed", store.ErrUnavailable)
		}
		to, err := s.locator.target()
		if err != nil {
			return err
		}
		if to.Leader != "" {
			err := s.attempt(ctx, to, f)
			if reason, refused := errors.AsType[refusal](err); refused {
				return fmt.Errorf("%w: %s", store.ErrUnavailable, reason)
			} else if err == nil || errors.Is(err, replica.ErrFull) || errors.Is(err, replica.ErrSplit) || errors.Is(err, replica.ErrDamaged) || errors.Is(err, replica.ErrTooOld) {
				s.locator.confirm(to)
				return err
			}
			// PermissionDenied comes before any execution, but rpc.NotExecuted does not cover it.
			if !repeatable && !errors.Is(err, replica.ErrNotLeader) && !rpc.NotExecuted(err) && !errors.Is(err, rpc.PermissionDenied) {
				return fmt.Errorf("%w: no answer from its leader %s: %w", store.ErrUnavailable, to.Leader, err)
			}
		}
		s.locator.await(ctx, to, delay)
	}
	return fmt.Errorf("%w: no leader has answered: %w", store.ErrUnavailable, ctx.Err())
}

// attempt calls f, and cancels it if it is slow and its target turns out to be the wrong one. A
// frozen leader never answers.
func (s *Store) attempt(ctx context.Context, to route, f attemptFunc) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	watching, answered := context.WithCancel(ctx)
	defer answered()
	defer time.AfterFunc(slowAttempt, func() {
		for ; watching.Err() == nil; s.locator.await(watching, to, maxBackoff) {
			if now, err := s.locator.target(); err != nil || now.Group != to.Group || now.Leader != to.Leader {
				cancel()
			}
		}
	}).Stop()
	return f(ctx, to, answered)
}
