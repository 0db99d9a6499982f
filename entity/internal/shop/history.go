package shop

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/entity/internal/linearize"
)

// call is a user's call to a wallet. A read has the ID 0.
type call struct {
	request
	method     string
	wallet     string
	began, end time.Time
	outcome    linearize.Outcome
	length     int // of the ledger, in the reply
}

// period is a time in which an operation was in force. Until it ends, to is zero.
type period struct {
	from, to time.Time
	schema   int // that a rollout holds back
}

func (p *period) overlaps(from, to time.Time) bool {
	return !to.Before(p.from) && (p.to.IsZero() || !from.After(p.to))
}

// history is what the users and the operator have done, for the audit.
type history struct {
	mu          sync.Mutex
	lastID      uint64
	calls       []*call
	lastFailure time.Time
	lastError   error
	cartsFilled map[string]time.Time // when each cart's latest acknowledged Add began

	stepIDs      map[string]map[string][]string // the distinct ones, by run and step
	shipped      map[string]time.Time           // the latest attempt, by run
	effectWithID map[string]Effect

	discarded []*period // by a restore: from the start of its backup to its own end
	paused    []*period // of the wallets
	held      []*period // by a rollout at 0 %
}

func (h *history) init() {
	h.cartsFilled = map[string]time.Time{}
	h.stepIDs = map[string]map[string][]string{}
	h.shipped = map[string]time.Time{}
	h.effectWithID = map[string]Effect{}
}

// newIDs returns the first of n consecutive ids.
func (h *history) newIDs(n int) uint64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	first := h.lastID + 1
	h.lastID += uint64(n)
	return first
}

func (h *history) add(c *call, err error) {
	c.end = time.Now()
	c.outcome = linearize.OutcomeOf(err)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.calls = append(h.calls, c)
}

func (h *history) addFailure(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.lastFailure = time.Now()
	h.lastError = err
}

// failureSince returns nil if requests have succeeded since t, and none has failed.
func (h *history) failureSince(t time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.lastFailure.Before(t) {
		return h.lastError
	}
	if len(h.calls) == 0 || h.calls[len(h.calls)-1].began.Before(t) {
		return errors.New("no recent request has completed")
	}
	return nil
}

// addEffect returns the first effect with e's id.
func (h *history) addEffect(e Effect) Effect {
	h.mu.Lock()
	defer h.mu.Unlock()
	if e.Step == "ship" {
		h.shipped[e.Run] = time.Now()
	}
	if h.stepIDs[e.Run] == nil {
		h.stepIDs[e.Run] = map[string][]string{}
	}
	if _, seen := h.effectWithID[e.ID]; !seen {
		h.effectWithID[e.ID] = e
		h.stepIDs[e.Run][e.Step] = append(h.stepIDs[e.Run][e.Step], e.ID)
	}
	return h.effectWithID[e.ID]
}

// effectsOf returns the ids of a run's steps, and when it has last shipped, or the zero time.
func (h *history) effectsOf(run string) (ids map[string][]string, shipped time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return maps.Clone(h.stepIDs[run]), h.shipped[run]
}

// completedCalls returns the calls so far.
func (h *history) completedCalls() []*call {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.Clone(h.calls)
}

func (h *history) fillCart(key string, began time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cartsFilled[key] = began
}

func (h *history) cartFilled(key string) time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cartsFilled[key]
}

// begin adds a period to one of h's lists.
func (h *history) begin(list *[]*period, p period) {
	h.mu.Lock()
	defer h.mu.Unlock()
	*list = append(*list, &p)
}

// end ends the periods in one of h's lists.
func (h *history) end(list *[]*period) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range *list {
		if p.to.IsZero() {
			p.to = time.Now()
		}
	}
}

// mayBeDiscarded reports whether a restore may undo what has happened between two times.
func (h *history) mayBeDiscarded(from, to time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return slices.ContainsFunc(h.discarded, func(p *period) bool { return p.overlaps(from, to) })
}
