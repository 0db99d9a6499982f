package mux

import (
	"context"
	"sync"

	"github.com/meshnode/meshnode/transport/callctx"
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/sequencer"
)

// inCalls is the table of a connection's inbound calls. Like outCalls, it is a ring indexed by
// sequence number. The peer chooses the IDs, so a call whose slot is occupied goes into a map.
//
// Invariant: the IDs of admitted calls only increase, so lastID in a goaway separates the calls
// that run from those that never will. More of the latter may arrive until the peer reads the
// goaway.
type inCalls struct {
	order sequencer.Sequencer

	mu       sync.Mutex
	slots    []*Incoming
	overflow map[uint64]*Incoming
	oneWay   map[*Incoming]struct{}
	n        int    // calls and one-way calls
	inline   bool   // the reader has served inline calls whose replies may not be queued yet
	lastID   uint64 // ID of the last call that was admitted, or rejected with a reply
	seen     uint64 // ID of the last call received
	odd      uint64 // lowest bit of the peer's ids
	stopped  bool
	idleCh   chan struct{} // closed when stopped and empty
}

// owns reports whether id belongs to a call of the peer.
func (s *inCalls) owns(id uint64) bool { return id&1 == s.odd }

// admit registers a call, unless limit calls are registered already. Inline calls only set
// s.inline, because no frame can refer to one while the reader is running it. Errors are
// ErrTooManyCalls, ErrShutdown, errDuplicateID and errWrongSide.
func (s *inCalls) admit(in *Incoming, limit int, inline bool) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.nextLocked(in); err != nil {
		return err
	}
	if s.n >= limit {
		return ErrTooManyCalls
	}
	if s.inline = s.inline || inline; !inline {
		s.n++
		s.putLocked(in)
	}
	return nil
}

// adopt registers a call that takes over the reply of an inline call.
func (s *inCalls) adopt(in *Incoming) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.n++
	s.putLocked(in)
}

// inlineDone records that the replies of all inline calls so far are queued. last reports whether
// there were any, and no other call is being served.
func (s *inCalls) inlineDone() (last bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last = s.inline && s.n == 0
	s.inline = false
	s.notifyIfIdleLocked()
	return last
}

// skip records the id of a call that is refused without being registered. It returns an error if
// the id is not allowed, or if no more calls are admitted.
func (s *inCalls) skip(in *Incoming) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.nextLocked(in)
}

// nextLocked checks and records the id of a new call.
func (s *inCalls) nextLocked(in *Incoming) error {
	switch {
	case !in.oneWay && in.id <= s.seen:
		return errDuplicateID
	case !in.oneWay && in.id&1 != s.odd:
		return errWrongSide
	}
	if !in.oneWay {
		s.seen = in.id
	}
	if s.stopped {
		return connerr.ErrShutdown
	}
	if !in.oneWay {
		s.lastID = in.id
	}
	return nil
}

func (s *inCalls) putLocked(in *Incoming) {
	if in.oneWay {
		if s.oneWay == nil {
			s.oneWay = make(map[*Incoming]struct{})
		}
		s.oneWay[in] = struct{}{}
		return
	}
	if 2*s.n > len(s.slots) {
		s.growLocked()
	}
	slot := &s.slots[s.indexOf(in.id)]
	if *slot == nil {
		*slot = in
		return
	}
	if s.overflow == nil {
		s.overflow = make(map[uint64]*Incoming)
	}
	s.overflow[in.id] = in
}

func (s *inCalls) indexOf(id uint64) uint64 { return sequence(id) & uint64(len(s.slots)-1) }

// growLocked doubles the ring. Calls in distinct slots stay in distinct slots.
func (s *inCalls) growLocked() {
	old := s.slots
	s.slots = make([]*Incoming, max(minSlots, 2*len(old)))
	for _, in := range old {
		if in != nil {
			s.slots[s.indexOf(in.id)] = in
		}
	}
}

func (s *inCalls) findLocked(id uint64) *Incoming {
	if len(s.slots) == 0 {
		return nil
	}
	if in := s.slots[s.indexOf(id)]; in != nil && in.id == id {
		return in
	}
	return s.overflow[id]
}

// done removes a call and returns how many are left.
func (s *inCalls) done(in *Incoming) (left int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.removeLocked(in)
	return s.n
}

func (s *inCalls) removeLocked(in *Incoming) {
	s.n--
	if in.oneWay {
		delete(s.oneWay, in)
	} else if slot := &s.slots[s.indexOf(in.id)]; *slot == in {
		*slot = nil
	} else {
		delete(s.overflow, in.id)
	}
}

func (s *inCalls) notifyIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.notifyIfIdleLocked()
}

func (s *inCalls) notifyIfIdleLocked() {
	if !s.stopped || s.n > 0 || s.inline {
		return
	}
	select {
	case <-s.idleCh:
	default:
		close(s.idleCh)
	}
}

// stop makes admit refuse new calls, and returns the last id that was admitted.
func (s *inCalls) stop() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.notifyIfIdleLocked()
	return s.lastID
}

func (s *inCalls) count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.n
}

func (s *inCalls) empty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.n == 0 && !s.inline
}

// bind sets the context of a call. If the call is already canceled, bind cancels ctx.
func (s *inCalls) bind(in *Incoming, ctx *callctx.Context) {
	if in.inline {
		in.ctx = ctx
		return
	}
	s.mu.Lock()
	in.ctx = ctx
	why := in.cancelErr
	s.mu.Unlock()
	if why != nil {
		ctx.End(why)
	}
}

func (s *inCalls) unbind(in *Incoming) {
	s.mu.Lock()
	defer s.mu.Unlock()
	in.ctx = nil
}

func (s *inCalls) releaseBuffers() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.n == 0 && !s.inline {
		s.slots = nil
	}
}

// start marks a call whose body is complete as running and returns it. It returns nil if the call
// was abandoned before.
func (s *inCalls) start(id uint64) *Incoming {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := s.findLocked(id)
	if in != nil {
		in.started = true
	}
	return in
}

// cancel cancels call id if it is running. If its body is still incomplete, cancel removes and
// returns it.
func (s *inCalls) cancel(id uint64, why error) (unstarted *Incoming) {
	s.mu.Lock()
	in := s.findLocked(id)
	if in == nil {
		s.mu.Unlock()
		return nil
	}
	if !in.started {
		s.removeLocked(in)
		s.mu.Unlock()
		return in
	}
	e := in.cancelLocked(why)
	s.mu.Unlock()
	e.apply(why)
	return nil
}

// drop removes a call that has not started, and returns it. Otherwise it returns nil.
func (s *inCalls) drop(id uint64) *Incoming {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := s.findLocked(id)
	if in == nil || in.started {
		return nil
	}
	s.removeLocked(in)
	return in
}

// stalled returns the IDs of the calls that have received no part of their body since tick.
func (s *inCalls) stalled(tick int64) (ids []uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.eachLocked(func(in *Incoming) {
		if !in.started && in.parts.tick.Load() < tick {
			ids = append(ids, in.id)
		}
	})
	return ids
}

func (s *inCalls) eachLocked(f func(*Incoming)) {
	for _, in := range s.slots {
		if in != nil {
			f(in)
		}
	}
	for _, in := range s.overflow {
		f(in)
	}
	for in := range s.oneWay {
		f(in)
	}
}

// receiver returns the stream or the request body of an inbound call.
func (s *inCalls) receiver(id uint64) (*Stream, *bodyAssembler, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	known := id != 0 && id <= s.seen
	in := s.findLocked(id)
	if in == nil {
		return nil, nil, known
	}
	return in.stream, in.parts, true
}

// closeAll cancels the contexts of all running calls and fails their streams with why. It removes
// and returns the calls that have not started.
func (s *inCalls) closeAll(why error) (unstarted []*Incoming) {
	s.mu.Lock()
	s.stopped = true
	var ends []cancellation
	s.eachLocked(func(in *Incoming) {
		if in.started {
			ends = append(ends, in.cancelLocked(callctx.ErrAbandoned))
		} else {
			unstarted = append(unstarted, in)
		}
	})
	for _, in := range unstarted {
		s.removeLocked(in)
	}
	s.mu.Unlock()
	for _, e := range ends {
		e.apply(why)
	}
	return unstarted
}

// cancellation holds the context and stream of a call, so that they can be canceled after
// inCalls.mu is released.
type cancellation struct {
	why    error
	ctx    *callctx.Context
	stream *Stream
}

// cancelLocked marks the call as canceled. The caller holds inCalls.mu.
func (in *Incoming) cancelLocked(why error) cancellation {
	if isRetriable := in.head.Meta.StartBy != 0; why == callctx.ErrAbandoned && !isRetriable {
		why = context.Canceled
	}
	if in.cancelErr == nil {
		in.cancelErr = why
	}
	return cancellation{why, in.ctx, in.stream}
}

// apply fails the stream and cancels the context. The stream goes first, so that a handler woken by
// the context sees the stream's error.
func (e cancellation) apply(streamWhy error) {
	if streamWhy == callctx.ErrAbandoned {
		streamWhy = context.Canceled
	}
	if e.stream != nil {
		e.stream.fail(streamWhy)
	}
	if e.ctx != nil {
		e.ctx.End(e.why)
	}
}
