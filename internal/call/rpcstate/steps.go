package rpcstate

import (
	"slices"
	"sync"
	"time"
)

// maxSteps bounds the trace of a handler that calls its participants in a long loop.
const maxSteps = 1000

// Step is a part of a call with participants, which a trace shows as a span.
type Step struct {
	Name         string // StepBorrow, StepCommit, StepSnapshot, or the method of a participant
	Began, Ended time.Time
	Conflict     bool  // another commit has interfered, or the store has rejected this one
	Err          error // has no meaning after a conflict
}

// The names of the steps that the runtime takes.
const (
	StepBorrow   = "borrow"
	StepCommit   = "commit"
	StepSnapshot = "snapshot"
)

// Steps collects the steps of a traced call. They become spans after the call, so that no tracer runs while
// entities are borrowed. It is safe for concurrent use.
//
// Invariant: a nil Steps records nothing, and does not read the clock.
type Steps struct {
	mu  sync.Mutex
	all []Step
}

// Now returns the time for Step.Began.
func (s *Steps) Now() time.Time {
	if s == nil {
		return time.Time{}
	}
	return time.Now()
}

// Add records a step that ends now.
func (s *Steps) Add(step Step) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if step.Ended = time.Now(); len(s.all) < maxSteps {
		s.all = append(s.all, step)
	}
}

// All returns the steps in the order of their ends.
func (s *Steps) All() []Step {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.all)
}
