package outbox

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// CallInfo is a call as Box.List shows it.
type CallInfo struct {
	ID       string    `json:"id"`
	Method   string    `json:"method"`
	Key      string    `json:"key"`
	State    string    `json:"state"` // pending, later (not due yet), done or dead
	Enqueued time.Time `json:"enqueued"`
	Due      time.Time `json:"due,omitzero"` // see rpc.NotBefore; zero: at once
	Expires  time.Time `json:"expires"`
	Ended    time.Time `json:"ended,omitzero"`
	Attempts uint64    `json:"attempts"`          // since the box was opened; if the call has ended, in the run in which it did
	Reason   string    `json:"reason,omitempty"`  // why the call is dead, or how the latest attempt of a pending call failed, or what it waits for
	Request  []byte    `json:"request,omitempty"` // encoded; only Show sets it
	Caller   string    `json:"caller,omitempty"`  // who enqueued it, as readable text; empty: the box's node; only Show sets it
	Reply    []byte    `json:"reply,omitempty"`   // encoded; only Show sets it
	// MayHaveRun reports, for a pending or dead call, that an attempt may have executed it. Either
	// the result of the attempt is unknown, or a handler that is not transactional returned an
	// error.
	MayHaveRun bool `json:"may_have_run,omitempty"`
	// Handler is how the handler keeps its effects, according to its latest answer: transactional
	// (Handle), guarded (Box.Guard), or plain, which may execute the call more than once. Empty: no
	// handler has answered yet.
	Handler string `json:"handler,omitempty"`
	// GivesUp is when a pending call becomes a dead letter if its owner continues to refuse it
	// (Config.GiveUpAfter). Zero: the call is not being refused.
	GivesUp time.Time `json:"gives_up,omitzero"`
	// Behind is the call that a pending call waits for: the first one of its key.
	Behind *Blocker `json:"behind,omitempty"`
}

// Blocker is a pending call that other calls of its key wait for.
type Blocker struct {
	ID       string `json:"id"`
	Method   string `json:"method"`
	Key      string `json:"key"`
	Attempts uint64 `json:"attempts"`         // since the box was opened
	Reason   string `json:"reason,omitempty"` // how its latest attempt failed
}

// String describes the blocker in one line.
func (w *Blocker) String() string {
	tried := ""
	if w.Attempts > 0 { // 0 says nothing about the time before the box was opened
		tried = fmt.Sprintf(", %d attempts", w.Attempts)
	}
	text := fmt.Sprintf("waits for %s (%s, key %q%s)", w.ID, w.Method, w.Key, tried)
	if w.Reason != "" {
		text += ": " + w.Reason
	}
	return text
}

// laterState is the state of a pending call that is not due yet.
const laterState = "later"

func (s *sender) callInfoLocked(e *entry) CallInfo {
	info := CallInfo{
		ID: e.id, Method: e.method, Key: e.key, State: e.status.String(), Attempts: e.attempts,
		Enqueued: time.UnixMilli(e.enqueued), Due: timeOf(e.due), Expires: time.UnixMilli(e.expires), Ended: timeOf(e.ended),
		MayHaveRun: e.mayHaveRun, Handler: e.handler.String(),
	}
	switch {
	case s.isLaterLocked(e):
		info.State, info.Reason = laterState, "due at "+info.Due.Format(time.RFC3339)
	case e.status == dead:
		info.Reason = (&rpc.Error{Code: e.code, Message: e.message}).Error()
	case e.status == pending:
		info.Reason = e.lastErr
		if first := s.schedule.queues[e.key].calls[0]; first != e {
			info.Behind = &Blocker{ID: first.id, Method: first.method, Key: first.key, Attempts: first.attempts, Reason: first.lastErr}
			info.Reason = info.Behind.String()
		} else if s.cfg.ReadOnly {
			info.Reason = "attempts are not on the disk: ask the node while it runs"
		}
		if e.refusing {
			info.GivesUp = time.UnixMilli(e.refusedAt).Add(s.cfg.GiveUpAfter)
		}
	}
	return info
}

// list implements Box.List.
func (s *sender) list(limit int, want func(CallInfo) bool) []CallInfo {
	s.mu.Lock()
	all := make([]*entry, 0, len(s.index))
	for _, e := range s.index {
		if e.status != writing {
			all = append(all, e)
		}
	}
	s.mu.Unlock()
	slices.SortFunc(all, func(x, y *entry) int { return cmp.Compare(x.seq, y.seq) })
	var list []CallInfo
	for _, e := range all {
		s.mu.Lock()
		if s.index[e.id] != e { // dropped, forgotten or passed on meanwhile
			s.mu.Unlock()
			continue
		}
		info := s.callInfoLocked(e)
		s.mu.Unlock()
		if want == nil || want(info) {
			if list = append(list, info); len(list) == limit {
				break
			}
		}
	}
	return list
}

// show implements Box.Show.
func (s *sender) show(id string) (CallInfo, error) {
	s.mu.Lock()
	e := s.index[id]
	if e == nil || e.status == writing {
		s.mu.Unlock()
		return CallInfo{}, unknown(id)
	}
	info := s.callInfoLocked(e)
	info.Reply = e.outcomeLocked().Reply
	s.mu.Unlock()
	r, err := s.readCall(e)
	if err != nil {
		return info, err
	}
	info.Request = r.body
	if r.caller != nil {
		info.Caller = r.caller.String()
	}
	return info, nil
}

func unknown(id string) error {
	return rpc.Errorf(rpc.NotFound, "no durable call %s is known here; a call is kept by the node that took it", id)
}
