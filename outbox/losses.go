package outbox

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/internal/turn"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// losses are the processes that crashed with a pending call. Each node counts only its own crashes,
// and only for handlers of Handle and Guard (inflight.go). The sender counts them across all nodes,
// whatever code of the application was running.
//
// Invariant: down is in the log, except for what a crash of this process has cut off.
type losses struct {
	at   process  // had the call when it was lost; whether it crashed may be known only before the next attempt
	down []string // the node of each crashed process; an empty name is this node
}

// process is a process that had a call when the call was lost. If boot is 0, it is the owner from
// which no answer to an attempt arrived. Such an owner counts as crashed once it is no longer a
// member.
type process struct {
	name string
	boot uint64
}

// crashWatch records which processes may crash with an attempt. It implements CrashWatch.
type crashWatch struct {
	s       *sender
	e       *entry
	expires time.Time // the call's current expiry; Retry changes it
}

// Running records on disk that this process runs code for the call. If the process dies, nobody
// else can report it.
func (w *crashWatch) Running() (ended func()) {
	slot := w.s.own.begin(statestore.Call{ID: w.e.id, Expires: w.expires})
	return func() { w.s.own.end(slot) }
}

// Lost records a process that ended its connection while it had the call.
func (w *crashWatch) Lost(peer string, boot uint64) { w.s.lostWith(w.e, process{peer, boot}) }

// lostWith records the process that had a call when the call was lost.
func (s *sender) lostWith(e *entry, p process) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.status == pending && s.cfg.MaxCrashes >= 0 {
		s.lossesLocked(e).at = p
	}
}

// lostAt records that no result of an attempt arrived from a node.
func (s *sender) lostAt(e *entry, owner string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if ls := s.lossesLocked(e); ls.at.boot == 0 { // otherwise the exact process is known
		ls.at.name = owner
	}
}

func (s *sender) lossesLocked(e *entry) *losses {
	ls := s.losses[e.seq]
	if ls == nil {
		ls = &losses{}
		s.losses[e.seq] = ls
	}
	return ls
}

// stateLocked returns the encoded stateRecord of a call: what must outlive the process. It returns
// nil if there is nothing to store.
func (s *sender) stateLocked(e *entry) []byte {
	r := stateRecord{seq: e.seq, refusedAt: e.refusedAt}
	if ls := s.losses[e.seq]; ls != nil {
		r.down = ls.down
	}
	if e.status != pending || r.refusedAt == 0 && len(r.down) == 0 {
		return nil
	}
	return r.append(nil)
}

// logStateLocked writes the findings of attempts at a pending call to the log. The record goes to
// disk with the next commit. It is written under mu, so that no checkpoint misses it.
func (s *sender) logStateLocked(e *entry) {
	state := s.stateLocked(e)
	if state == nil { // an empty record cancels the earlier one
		state = (&stateRecord{seq: e.seq}).append(nil)
	}
	if err := s.log.Lazy(kindState, state); err != nil {
		s.failLocked(err)
	}
}

// checkLosses decides how to make the next attempt at a call, given the processes that crashed with
// it. After more than Config.MaxCrashes crashes, it returns an error, and the call is not made.
// After more than half as many, alone is true: no other suspicious call runs at the same time, so
// that harmless calls can be cleared. Fewer crashes may be a coincidence.
func (s *sender) checkLosses(ctx context.Context, e *entry) (alone bool, refusal *rpc.Error) {
	s.countDown(ctx, e)
	s.mu.Lock()
	defer s.mu.Unlock()
	ls := s.losses[e.seq]
	switch {
	case ls == nil || s.cfg.MaxCrashes < 0: // with a negative limit, losses may remain from an earlier configuration
		return false, nil
	case len(ls.down) > s.cfg.MaxCrashes:
		s.count(func(c *Counts) { c.Poisonous++ })
		return false, poisonous(ls.down, s.node.Name())
	case s.cfg.Orphans.ServeAfter > 0:
		ls.at.boot = 0
	default: // the process is alive, or cut off
		ls.at = process{}
	}
	return 2*len(ls.down) > s.cfg.MaxCrashes, nil
}

// countDown checks whether the process that a call was lost with has crashed. If so, it counts the
// crash.
func (s *sender) countDown(ctx context.Context, e *entry) (down bool) {
	s.mu.Lock()
	ls := s.losses[e.seq]
	if ls == nil || ls.at.name == "" {
		s.mu.Unlock()
		return false
	}
	at := ls.at
	s.mu.Unlock()
	if !s.isDown(ctx, at) { // not under mu, because this may contact the node's address
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	ls.at = process{}
	if at.boot != 0 || !slices.Contains(ls.down, at.name) {
		ls.down = append(ls.down, at.name)
		s.logStateLocked(e)
	}
	return true
}

// countOwnCrashes counts a crash for each call for which this node was running code when the
// previous process died. A call may be recorded more than once, for example by a handler that has
// just answered and by an interceptor.
func (s *sender) countOwnCrashes(calls []statestore.Call) error {
	if s.cfg.MaxCrashes < 0 {
		return nil
	}
	seen := map[string]bool{}
	s.mu.Lock()
	for _, c := range calls {
		e := s.index[c.ID]
		if e != nil && e.status == pending && e.expires == c.Expires.UnixMilli() && !seen[c.ID] {
			seen[c.ID] = true
			ls := s.lossesLocked(e)
			ls.down = append(ls.down, "")
			s.logStateLocked(e)
		}
	}
	err := s.broken
	s.mu.Unlock()
	if err == nil {
		err = s.log.Flush()
	}
	return err
}

// isDown reports whether a process has ended.
func (s *sender) isDown(ctx context.Context, p process) bool {
	if p.boot != 0 {
		return s.node.Internal().HasExited(ctx, p.name, p.boot)
	}
	return !isMember(s.node, p.name)
}

// poisonous returns the error of a call that is no longer made. self replaces empty names in down.
func poisonous(down []string, self string) *rpc.Error {
	names := slices.Clone(down)
	for i, name := range names {
		if name == "" {
			names[i] = self
		}
	}
	text := "%d nodes went down while they may have been executing the call (%s): it is not carried to another"
	if different := slices.Compact(slices.Sorted(slices.Values(names))); len(different) == 1 {
		names, text = different, "the call was being executed %d times when the process of its node (%s) died: it is not executed again"
	}
	return rpc.Errorf(rpc.Internal, text, len(down), strings.Join(names, ", ")).After(rpc.NeverRetry)
}

// isMember reports whether a node sees another one as a member.
func isMember(n *node.Node, name string) bool {
	for _, m := range n.Members().Members {
		if m.Name == name {
			return true
		}
	}
	return false
}

// turnWait is how long a call waits for its turn at a node, including the time to reach the node.
// It is short, because the waiting call takes up the place of another one.
const turnWait = time.Second

// turn waits until no other call that is made alone is in flight at the owner of a key. If an
// interceptor refuses the wait, the call is made concurrently with others.
func (s *sender) turn(ctx context.Context, key string) (done func(), err *rpc.Error) {
	ctx, cancel := context.WithTimeout(ctx, turnWait)
	defer cancel()
	done, failed := turn.Take(ctx, s.node, key)
	if failed == nil {
		return done, nil
	}
	switch e := rpc.AsError(failed); e.Code {
	case rpc.Unavailable, rpc.ResourceExhausted, rpc.DeadlineExceeded, rpc.Canceled, rpc.NotOwner:
		return nil, rpc.Errorf(rpc.Unavailable, "processes went down with the call, so it waits for its turn: %s", e.Message)
	}
	return func() {}, nil
}
