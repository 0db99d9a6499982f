package sidecar

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/appproto"
)

const (
	// maxBlame is the blame at which calls are rejected. A crash adds 1 for each call in flight, and
	// 2 for the one that holds the turn.
	maxBlame = 3
	// turnTime is how long a suspect runs before the next one starts.
	turnTime = 250 * time.Millisecond
	// A rejection lasts minQuarantine at first, and doubles with each further crash.
	minQuarantine, maxQuarantine = 5 * time.Second, 10 * time.Minute
	maxSuspects                  = 10_000
)

// callKey identifies the calls of one method to one entity.
type callKey struct{ method, key string }

// suspects finds the calls that crash an app. A call that was in flight when its connection broke
// is a suspect. Suspects are retried one after another, so that the next crash points at one of
// them. Its method and key are then rejected for a while. The zero value is ready to use.
//
// Invariant: all has at most maxSuspects entries, and none for a call whose last run was answered.
type suspects struct {
	mu     sync.Mutex
	all    map[callKey]suspect
	turn   chan struct{} // holds a token while a suspect has the turn; nil until the first crash
	holder *attempt      // of the turn
}

type suspect struct {
	blame      int
	crashes    int
	quarantine time.Duration // the latest one; 0 if there was none
	crashed    time.Time
}

func (s suspect) fault() error {
	left := time.Until(s.crashed.Add(s.quarantine))
	if left <= 0 {
		return nil
	}
	return &appproto.Fault{Cause: appproto.Crash, Message: fmt.Sprintf(
		"it exited or closed the connection during %d such calls in a row, so they are rejected for %v", s.crashes, left.Round(time.Second))}
}

// attempt is one request to the app. Call release when it has completed.
type attempt struct {
	suspects  *suspects
	key       callKey
	suspected bool
	turnOver  *time.Timer // nil unless suspected
}

// admit waits until a call may be sent. For a suspect, up must report that the app has recovered.
// The error is an *appproto.Fault, appproto.ErrRetry or that of ctx.
func (s *suspects) admit(ctx context.Context, key callKey, up func() bool) (*attempt, error) {
	s.mu.Lock()
	known, suspected := s.all[key]
	turn := s.turn
	s.mu.Unlock()
	a := &attempt{suspects: s, key: key, suspected: suspected}
	if !suspected {
		return a, nil
	}
	if err := known.fault(); err != nil {
		return nil, err
	}
	if !pause.For(ctx, time.Until(known.crashed.Add(50*time.Millisecond))) { // until the process has exited
		return nil, appproto.ErrRetry
	}
	select {
	case turn <- struct{}{}:
	case <-ctx.Done():
		return nil, appproto.ErrRetry
	}
	if !up() {
		<-turn
		return nil, appproto.ErrRetry
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.holder, a.turnOver = a, time.AfterFunc(turnTime, a.release)
	return a, nil
}

// release gives up the turn, if the attempt holds it.
func (a *attempt) release() {
	if !a.suspected {
		return
	}
	s := a.suspects
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.holder == a {
		a.turnOver.Stop()
		s.holder = nil
		<-s.turn
	}
}

func (a *attempt) answered() {
	if a.suspected {
		a.suspects.mu.Lock()
		defer a.suspects.mu.Unlock()
		delete(a.suspects.all, a.key)
	}
}

// crashed records a broken connection. It returns appproto.ErrRetry or an *appproto.Fault.
func (a *attempt) crashed() error {
	s := a.suspects
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all, s.turn = map[callKey]suspect{}, make(chan struct{}, 1)
	}
	if len(s.all) >= maxSuspects { // keep those that have been rejected, unless they are too many
		maps.DeleteFunc(s.all, func(_ callKey, o suspect) bool { return o.quarantine == 0 || len(s.all) > maxSuspects/2 })
	}
	known := s.all[a.key]
	if time.Since(known.crashed) > 2*maxQuarantine {
		known = suspect{}
	}
	if known.blame, known.crashes, known.crashed = known.blame+1, known.crashes+1, time.Now(); s.holder == a {
		known.blame++
	}
	if known.blame >= maxBlame {
		known.quarantine = min(max(2*known.quarantine, minQuarantine), maxQuarantine)
	}
	s.all[a.key] = known
	return cmp.Or(known.fault(), appproto.ErrRetry)
}
