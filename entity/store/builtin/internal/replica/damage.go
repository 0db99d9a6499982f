package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/internal/disk"
)

// ErrDamaged means that a request needs an item that is damaged, here or on a voter that the quorum needs. It had no effect.
var ErrDamaged = fmt.Errorf("%w; see 'meshnode store status'", store.ErrDamaged)

const (
	// ScrubInterval is the time from one scrub to the next.
	ScrubInterval = 24 * time.Hour
	// maxGapBytes limits the keys in Status.Gaps, because a report must fit into one message.
	maxGapBytes = 2 << 10
)

// health is what a replica knows about its file.
//
// Invariant: damage stays set until the file is replaced, or a scrub that has begun later finds it whole.
type health struct {
	damage    string
	gaps      []kv.Gap
	damagedAt time.Time // when damage was last found
	verified  time.Time // when the latest complete scrub began; Open counts as one

	scrubbing bool
	due       time.Time      // of the next scrub
	waiting   []chan<- error // the callers of Scrub that need the next one
	hurry     atomic.Bool    // a caller waits

	avoid atomic.Pointer[[]kv.Gap] // see Avoid
}

// noteDamage is the one handler of damage, whoever finds it. The replica goes on, and the leader decides when to rebuild
// it. Only damage that keeps it from applying or saving an entry stops it.
func (r *Replica) noteDamage(found kv.Damage) {
	h := &r.health
	h.damagedAt = time.Now()
	if len(found.Gaps) > 0 {
		size := 0
		h.gaps = slices.DeleteFunc(slices.Clone(found.Gaps), func(g kv.Gap) bool {
			const overhead = 40
			size += len(g.From) + len(g.To) + overhead
			return size > maxGapBytes
		})
	}
	if h.damage == "" {
		h.damage = found.Err.Error()
		if len(h.gaps) == 0 {
			h.due = time.Now() // to locate it
		}
		r.cfg.Log.Error().Err(found.Err).Msg("this node's copy of the store is damaged; the leader rebuilds it once the other voters are verified")
	}
	r.cfg.Changed(r.publish())
}

// ReportDamage takes the error of a read from a Snapshot, which may be nil.
func (r *Replica) ReportDamage(err error) {
	if errors.Is(err, disk.ErrCorrupt) {
		_ = r.submit(r.ctx, func() error {
			r.noteDamage(kv.Damage{Err: err})
			return nil
		})
	}
}

// guarded calls f, which changes nothing, so that its failure concerns only one request.
func (r *Replica) guarded(f func() error) error {
	err := kv.Guard(f)
	if errors.Is(err, disk.ErrCorrupt) {
		r.noteDamage(kv.Damage{Err: err})
		return ErrDamaged
	}
	r.logPanic(err)
	return err
}

func (r *Replica) query(request []byte, now int64) (reply []byte, err error) {
	err = r.guarded(func() error {
		reply, err = r.machine.Query(request, now)
		return err
	})
	return reply, err
}

func (r *Replica) writes(request []byte, now int64) (writes bool, err error) {
	err = r.guarded(func() error {
		writes, err = r.machine.Writes(request, now)
		return err
	})
	return writes, err
}

func (r *Replica) logPanic(err error) {
	if p, ok := errors.AsType[*kv.PanicError](err); ok {
		r.cfg.Log.Error().Err(err).Bytes("stack", p.Stack).Msg("the store's replica panicked")
	}
}

// Avoid makes the leader refuse the writes that would stop a replica with these gaps.
func (r *Replica) Avoid(gaps []kv.Gap) { r.health.avoid.Store(&gaps) }

func (r *Replica) touchesDamage(c *call, now int64) bool {
	avoid := *r.health.avoid.Load()
	if len(avoid) == 0 && r.health.damage == "" {
		return false
	}
	return errors.Is(r.machine.Try(c.request(), now, avoid), disk.ErrCorrupt)
}

// Scrub rereads and verifies the whole file. When it succeeds, Status has the result.
func (r *Replica) Scrub(ctx context.Context) error {
	return r.awaitTask(ctx, func(done chan<- error) {
		r.health.waiting = append(r.health.waiting, done)
		r.health.hurry.Store(true)
		r.maybeScrub()
	})
}

func (r *Replica) maybeScrub() {
	h := &r.health
	if h.scrubbing || len(h.waiting) == 0 && time.Now().Before(h.due) {
		return
	}
	waiting := h.waiting
	h.waiting = nil
	h.scrubbing = true
	h.hurry.Store(len(waiting) > 0 || h.damage != "")
	db := r.machine.DB
	r.workers.Go(func() {
		began := time.Now()
		cooldown := r.Yielding()
		found, err := db.Scrub(func() bool {
			if !h.hurry.Load() {
				cooldown()
			}

			return r.ctx.Err() == nil
		})
		_ = r.submit(r.ctx, func() error {
			h.scrubbing = false
			if errors.Is(err, kv.ErrScrubInterrupted) || db != r.machine.DB {
				h.waiting = append(h.waiting, waiting...) // The next tick starts again.
				return nil
			}
			if err == nil {
				err = r.finishScrub(began, found)
			}
			for _, done := range waiting {
				done <- err
			}
			return err
		})
	})
}

func (r *Replica) finishScrub(began time.Time, found kv.Damage) error {
	r.recordVerification(began, found)
	r.cfg.Log.Info().Bool("whole", found.Err == nil).Dur("took_ms", time.Since(began)).Msg("scrubbed this node's copy of the store")
	if r.checkpointDone != nil { // A busy log is replaced soon anyway.
		return nil
	}
	return r.truncateLog() // The log is in memory, so writing it again repairs any damage.
}

// recordVerification takes the result of a pass over the whole file.
func (r *Replica) recordVerification(began time.Time, found kv.Damage) {
	h := &r.health
	h.verified = began
	if found.Err != nil {
		r.noteDamage(found)
	} else if h.damagedAt.Before(began) {
		h.damage = ""
		h.gaps = nil
	}
	h.due = began.Add(r.cfg.ScrubInterval)
	r.publish()
}
