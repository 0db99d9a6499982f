package job

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/pace"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/rpc"
)

// stepTime is how long a migration works between two saves of its record, and a preview before it replies.
const stepTime = time.Second

// Control serves entityrpc.Migrate. by names the caller, for the log.
func (r *Runner) Control(ctx context.Context, req *entityrpc.MigrateRequest, by string) (*entityrpc.Migration, error) {
	switch req.Action {
	case entityrpc.MigratePreview:
		return r.preview(ctx, req.From)
	case entityrpc.MigrateStart, entityrpc.MigrateCancel, entityrpc.MigrateStatus:
	default:
		return nil, rpc.Errorf(rpc.InvalidArgument, "unknown action %.32q; want start, status, cancel or preview", req.Action)
	}

	if req.Rate != nil && *req.Rate < 0 {
		return nil, rpc.Errorf(rpc.InvalidArgument, "a rate of %d; want entities per second, or 0 to yield to calls", *req.Rate)
	}
	for {
		m, err := r.readAndResume(ctx)
		if err != nil {
			return nil, unavailable(err)
		}
		switch running := m.Status == entityrpc.Running; {
		case req.Action == entityrpc.MigrateStart && !running:
			m.Migration = r.newMigration()
			m.Rate = *cmp.Or(req.Rate, new(0))
			if req.Target != nil && *req.Target != m.Target {
				return nil, rpc.Errorf(rpc.FailedPrecondition, "%s now has %v, and no longer %v; check the deploy, and try again", r.cfg.Name, m.Target, *req.Target)
			}
			if err := r.cfg.Kind.CheckMigration(ctx); err != nil {
				return nil, err
			}
			r.cfg.Log.Info().Str("kind", r.cfg.Name).Stringer("target", m.Target).Str("by", by).Msg("starting a migration")
		case req.Action == entityrpc.MigrateStart && req.Rate != nil:
			m.Rate = *req.Rate
			m.Remaining = 0
		case req.Action == entityrpc.MigrateCancel && running:
			m.Status = entityrpc.Stopped
			m.Reason = "it was canceled by " + by
		default:
			return &m.Migration, nil
		}

		if err := r.save(ctx, m); err == nil {
			return &m.Migration, nil
		} else if !errors.Is(err, store.ErrConflict) {
			return nil, unavailable(err)
		}
	}
}

func (r *Runner) newMigration() entityrpc.Migration {
	target := r.cfg.Kind.Describe().Target
	return entityrpc.Migration{Status: entityrpc.Running, Target: target, Started: r.cfg.Wall(), Node: r.cfg.Node}
}

func (r *Runner) preview(ctx context.Context, from string) (*entityrpc.Migration, error) {
	m := r.newMigration()
	m.Next = from
	if err := r.advance(ctx, &m, entityrpc.VisitRequest{Target: m.Target, Migrate: true, DryRun: true}); err != nil {
		return nil, unavailable(err)
	}
	if m.Status == entityrpc.Stopped {
		return nil, rpc.Errorf(rpc.FailedPrecondition, "%s", m.Reason)
	}
	return &m, nil
}

// migrate works on the latest migration until it has ended, or belongs to another node.
func (r *Runner) migrate(ctx context.Context) {
	counting, stop := context.WithCancel(ctx)
	defer stop()
	total := r.startCount(counting)
	for r.keepMigrating() {
		err := r.step(ctx, total.Load())
		if r.cfg.Store != nil { // The record of an in-memory kind cannot move.
			r.cfg.Assignment.Report(ctx, err)
		}
		if err != nil && !pause.Sleep(ctx, stepTime) { // The store's client has logged the error.
			return
		}
	}
}

func (r *Runner) keepMigrating() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.migrating = r.shouldMigrateLocked()
	if !r.migrating {
		r.forgetProgressLocked()
	}
	return r.migrating
}

func (r *Runner) shouldMigrate() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.shouldMigrateLocked()
}

func (r *Runner) shouldMigrateLocked() bool {
	return r.latest.Status == entityrpc.Running && r.cfg.Assignment.Assigned() && r.cfg.Lifetime.Err() == nil
}

// step advances the stored migration, and saves it. total is the number of entities, or 0 while that is unknown.
func (r *Runner) step(ctx context.Context, total int64) error {
	m, err := r.readAndResume(ctx)
	if err != nil || m.Status != entityrpc.Running {
		return err
	}
	working, stop := context.WithCancel(ctx)
	defer stop()
	before := m
	go func() {
		r.awaitChange(working, before)
		stop()
	}()
	m.Node = r.cfg.Node
	m.Total = cmp.Or(m.Total, total)
	began := time.Now()
	err = r.advance(working, &m.Migration, entityrpc.VisitRequest{Target: m.Target, Migrate: true})
	m.Remaining = pace.Remaining(m.Total-m.Visited, m.Visited-before.Visited, began)
	return errors.Join(err, r.saveProgress(ctx, m, before))
}

// saveProgress saves m, which has advanced from before. It keeps a rate that was set meanwhile, even during the save.
func (r *Runner) saveProgress(ctx context.Context, m, before record) error {
	for {
		latest, err := r.read(ctx)
		if err != nil || !latest.continues(before) {
			return r.save(ctx, m)
		}
		m.Rate = latest.Rate
		m.version = latest.version
		if err := r.save(ctx, m); !errors.Is(err, store.ErrConflict) {
			return err
		}
	}
}

// startCount counts the entities. It waits for at most a step, so the result for a large kind is 0 at first.
func (r *Runner) startCount(ctx context.Context) *atomic.Int64 {
	total := new(atomic.Int64)
	waiting, counted := context.WithCancel(ctx)
	go func() {
		defer counted()
		if all, err := countBySchema(r.list(ctx, entityrpc.ListRequest{})); err == nil {
			total.Store(all.total())
		}
	}()
	pause.Sleep(waiting, stepTime)
	return total
}

// awaitChange returns once the record has changed or cannot be read, or ctx is done. The visits in progress
// must then stop, or their retries would migrate entities that a restore has just brought back.
func (r *Runner) awaitChange(ctx context.Context, before record) {
	for pause.Sleep(ctx, stepTime) {
		if m, err := r.read(ctx); err != nil || !m.continues(before) {
			return
		}
	}
}

// advance visits the next entities of m for stepTime, and records them in m, even if it fails.
func (r *Runner) advance(ctx context.Context, m *entityrpc.Migration, req entityrpc.VisitRequest) error {
	if declared := r.cfg.Kind.Describe().Target; declared != m.Target {
		m.Status = entityrpc.Stopped
		m.Reason = fmt.Sprintf("a deploy has changed the kind to %v", declared)
		return nil
	}

	end := time.Now().Add(stepTime)
	visitsAll := r.mayExpireLater(m.Target.Expire) // A listing does not show which entities do.
	complete, err := r.run(ctx, walk{
		entities: r.list(ctx, entityrpc.ListRequest{From: m.Next}),
		selects:  func(schema uint32) bool { return visitsAll || !m.Target.IsCurrent(schema) },
		request:  req,
		rate:     m.Rate,
		report: func(batch entityrpc.Progress, next string) bool {
			m.Add(batch)
			m.Next = next
			return time.Now().Before(end) && (req.DryRun || r.shouldMigrate())
		},
	})
	if why, refused := errors.AsType[refusal](err); refused {
		m.Status = entityrpc.Stopped
		m.Reason = string(why)
		return nil
	}
	if complete {
		m.Status = entityrpc.Completed
		m.Next = ""
	}
	return err
}
