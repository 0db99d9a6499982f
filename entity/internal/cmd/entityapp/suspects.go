package entityapp

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
	"github.com/meshnode/meshnode/internal/base/backoff"
)

const (
	// crashWindow is the time within which broken connections count as one crash.
	crashWindow = 50 * time.Millisecond
	// The first suspect after a crash runs alone for firstTurn. The nth gets laterTurn/n, so that 500 slow
	// ones start within a second.
	firstTurn = 250 * time.Millisecond
	laterTurn = 100 * time.Millisecond
	// replayWindow is the time within which the steps of one crash queue again, each after the replay of its run.
	replayWindow = 1500 * time.Millisecond
	// maxCrashes is the number of crashes after which the latest suspect to start is rejected, even if it never ran alone.
	maxCrashes = 8
	// A rejection lasts minQuarantine at first, and doubles with each further crash.
	minQuarantine = 5 * time.Second
	maxQuarantine = 10 * time.Minute
	// maxSuspects is the most calls that are remembered as suspects.
	maxSuspects = 10_000
)

// callKey identifies the calls of one method to one entity, or the attempts of one step of a run.
type callKey struct{ method, key, step string }

// suspects finds the calls that crash an app. A call that was in flight when its connection broke is a
// suspect. Suspects start again one after another, the likeliest first: the cause is in flight at every crash,
// and has run about equally long each time. If the app crashes while only one suspect runs, its method and key
// are rejected for a while, and the others are cleared.
//
// Invariant: all has at most maxSuspects entries, and none for a call whose last run was answered. One goroutine
// runs dispatch while any attempt is waiting.
type suspects struct {
	// awaitApp blocks while the app restarts, and reports whether it runs.
	awaitApp func() bool

	mu          sync.Mutex
	all         map[callKey]suspect
	waiting     []*attempt
	running     []*attempt // the suspects in flight; after a crash, until the next one starts
	dispatching bool
	turns       int       // given since the last crash
	lastCrash   time.Time // zero before the first
}

type suspect struct {
	crashes    int
	crashed    time.Time     // the latest one
	age        time.Duration // for how long it had run then
	drift      time.Duration // between that and the age at the previous crash, or 0
	quarantine time.Duration // the latest one; 0 if there was none
	callID     string        // of the latest crash
}

func (s suspect) fault() error {
	left := time.Until(s.crashed.Add(s.quarantine))
	if left <= 0 {
		return nil
	}
	return &appproto.Fault{Cause: appproto.Crash, Culprit: s.callID, Left: left, Message: fmt.Sprintf(
		"it exited or closed the connection during %d such calls in a row, so they are rejected for %v", s.crashes, left.Round(time.Second))}
}

// attempt is one request of a suspect to the app.
type attempt struct {
	key    callKey
	past   suspect
	start  chan error    // receives nil, or why it must not start
	done   chan struct{} // closed when it has completed
	broken bool
}

// invoke calls send when it is the call's turn. It replaces appproto.ErrBroken by appproto.ErrRetry or an
// *appproto.Fault.
func (s *suspects) invoke(ctx context.Context, key callKey, callID string, send func() error) error {
	a := s.enqueue(key)
	if a != nil {
		defer s.release(a)
		select {
		case err := <-a.start:
			if err != nil {
				return err
			}
		case <-ctx.Done():
			return appproto.ErrRetry
		}
	}
	began := time.Now()
	err := send()
	if err == appproto.ErrBroken {
		return s.blame(key, callID, a, time.Since(began))
	}
	if a != nil && err != appproto.ErrRetry && ctx.Err() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.all, key)
	}
	return err
}

// enqueue returns nil unless the call is a suspect.
func (s *suspects) enqueue(key callKey) *attempt {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, suspected := s.all[key]
	if !suspected {
		return nil
	}
	a := &attempt{key: key, past: known, start: make(chan error, 1), done: make(chan struct{})}
	if err := known.fault(); err != nil {
		a.start <- err
	} else if s.waiting = append(s.waiting, a); !s.dispatching {
		s.dispatching = true
		go s.dispatch(key.step != "" && known.crashes > 1)
	}
	return a
}

func (s *suspects) release(a *attempt) {
	s.mu.Lock()
	defer s.mu.Unlock()
	close(a.done)
	s.waiting = slices.DeleteFunc(s.waiting, func(other *attempt) bool { return other == a })
	s.running = slices.DeleteFunc(s.running, func(other *attempt) bool { return other == a && !a.broken })
}

func (s *suspects) dispatch(awaitReplays bool) {
	if awaitReplays { // or the first to queue would start, and not the likeliest
		time.Sleep(replayWindow)
	}
	for {
		done, wait := s.startNext(s.awaitApp())
		if wait == 0 {
			return
		}
		select {
		case <-done:
		case <-time.After(wait):
		}
	}
}

// startNext starts the likeliest suspect. It returns what to wait for before the next, or 0 if none is left.
func (s *suspects) startNext(up bool) (done <-chan struct{}, wait time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if left := crashWindow - time.Since(s.lastCrash); left > 0 { // for all calls of that crash to queue
		return nil, left
	}
	s.waiting = slices.DeleteFunc(s.waiting, func(a *attempt) bool {
		known, suspected := s.all[a.key]
		switch fault := known.fault(); {
		case !suspected, fault != nil:
			a.start <- fault
		case !up:
			a.start <- appproto.ErrRetry
		default:
			return false
		}
		return true
	})
	if s.dispatching = len(s.waiting) > 0; !s.dispatching {
		return nil, 0
	}
	next := slices.MinFunc(s.waiting, func(a, b *attempt) int {
		return cmp.Or(cmp.Compare(b.past.crashes, a.past.crashes), cmp.Compare(a.past.drift, b.past.drift))
	})
	s.waiting = slices.DeleteFunc(s.waiting, func(a *attempt) bool { return a == next })
	s.running = append(slices.DeleteFunc(s.running, func(a *attempt) bool { return a.broken }), next)
	next.start <- nil
	s.turns++
	return next.done, next.past.turn(s.turns)
}

// turn returns how long the suspect runs before the next one starts, if it is the nth after a crash. Turns grow
// with each crash, until they tell suspects apart however much the timing varies.
func (s suspect) turn(n int) time.Duration {
	whole := firstTurn
	if s.crashes > 1 {
		whole += s.age
	}
	if n == 1 {
		return whole
	}
	growth := 2 * min(max(s.crashes-2, 0), maxCrashes)
	return min(whole, max(laterTurn<<growth/time.Duration(n), time.Millisecond))
}

// blame records that a call's connection broke after age. a is nil unless the call was a suspect.
func (s *suspects) blame(key callKey, callID string, a *attempt, age time.Duration) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	alone := slices.Contains(s.running, a) && !slices.ContainsFunc(s.running, func(other *attempt) bool { return other.key != key })
	latest := len(s.running) > 0 && s.running[len(s.running)-1] == a
	s.lastCrash = time.Now()
	s.turns = 0
	if a != nil {
		a.broken = true
	}
	if len(s.all) >= maxSuspects { // keep those that have been rejected, unless they are too many
		maps.DeleteFunc(s.all, func(_ callKey, o suspect) bool { return o.quarantine == 0 || len(s.all) > maxSuspects/2 })
	}
	known := s.all[key]
	if since := time.Since(known.crashed); since > 2*maxQuarantine {
		known = suspect{}
	} else if since < crashWindow { // a concurrent query has recorded this crash
		return cmp.Or(known.fault(), appproto.ErrRetry)
	}
	known = suspect{crashes: known.crashes + 1, crashed: time.Now(), age: age, drift: (age - known.age).Abs(), quarantine: known.quarantine, callID: callID}
	// A long call can see two unrelated crashes.
	if alone && (age < firstTurn || known.crashes > 2) || latest && known.crashes >= maxCrashes {
		known.quarantine = backoff.Next(known.quarantine, minQuarantine, maxQuarantine)
		maps.DeleteFunc(s.all, func(_ callKey, o suspect) bool { return o.quarantine == 0 })
	}
	s.all[key] = known
	return cmp.Or(known.fault(), appproto.ErrRetry)
}

// searching reports whether calls were in flight at a recent crash.
func (s *suspects) searching() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Since(s.lastCrash) < time.Second
}
