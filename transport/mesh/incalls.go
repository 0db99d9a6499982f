package mesh

import (
	"context"
	"sync"
)

// inCalls is the table of the calls that one connection is serving. Like pending, it is a ring of
// slots indexed by sequence number. But here the peer chooses the ids, and a call whose slot is
// taken goes into a map.
//
// Invariant: ids of admitted calls only grow. So lastID in a goaway separates the calls that run
// from those that never will. More of the latter may arrive until the peer has read the goaway.
type inCalls struct {
	order Sequencer

	mu       sync.Mutex
	slots    []*Incoming
	spill    map[uint64]*Incoming
	oneWay   map[*Incoming]struct{}
	n        int    // calls and one-way calls
	inline   bool   // the reader has served inline calls whose replies may not be queued yet
	lastID   uint64 // the last call that was admitted, or refused with an answer
	seen     uint64 // the last call that arrived
	odd      uint64 // lowest bit of the peer's ids
	stopped  bool
	idleness chan struct{} // closed when stopped and empty
}

func (s *inCalls) init() { s.idleness = make(chan struct{}) }

// admit registers a call. It does not register an inline call, because nothing can reach that while
// the reader is busy with it. Instead, the field inline stands for all inline calls of a batch.
// Errors are ErrTooManyCalls, ErrShutdown, ErrDuplicateID and ErrWrongSide.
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

// adopt registers a call that replaces an inline one being served.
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
	s.settledLocked()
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
		return ErrDuplicateID
	case !in.oneWay && in.id&1 != s.odd:
		return ErrWrongSide
	}
	if !in.oneWay {
		s.seen = in.id
	}
	if s.stopped {
		return ErrShutdown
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
	if s.spill == nil {
		s.spill = make(map[uint64]*Incoming)
	}
	s.spill[in.id] = in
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

// findLocked returns the call of id, or nil.
func (s *inCalls) findLocked(id uint64) *Incoming {
	if len(s.slots) == 0 {
		return nil
	}
	if in := s.slots[s.indexOf(id)]; in != nil && in.id == id {
		return in
	}
	return s.spill[id]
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
	} else {
		if slot := &s.slots[s.indexOf(in.id)]; *slot == in {
			*slot = nil
		} else {
			delete(s.spill, in.id)
		}
	}
}

// settled tells drain if the last reply is queued.
func (s *inCalls) settled() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.settledLocked()
}

func (s *inCalls) settledLocked() {
	if !s.stopped || s.n > 0 || s.inline {
		return
	}
	select {
	case <-s.idleness:
	default:
		close(s.idleness)
	}
}

// stop makes admit refuse new calls, and returns the last id that was admitted.
func (s *inCalls) stop() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	s.settledLocked()
	return s.lastID
}

// idle returns a channel that is closed once stop was called and no call is left.
func (s *inCalls) idle() <-chan struct{} { return s.idleness }

func (s *inCalls) empty() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.n == 0 && !s.inline
}

// bind makes ctx the context of a call. If the call was cancelled before, bind ends ctx.
func (s *inCalls) bind(in *Incoming, ctx *CallContext) {
	if in.inline {
		in.ctx = ctx
		return
	}
	s.mu.Lock()
	in.ctx = ctx
	why := in.cancelled
	s.mu.Unlock()
	if why != nil {
		ctx.end(why)
	}
}

// releaseBuffers releases a ring that grew in a burst, if it is empty now.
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

// cancel ends a call if it is still being served. If the call has not started, cancel removes and
// returns it.
func (s *inCalls) cancel(id uint64, why error) (abandoned *Incoming) {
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
	e := in.endLocked(why)
	s.mu.Unlock()
	e.tell(why, why)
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

// stalled returns the ids of calls whose bodies have not grown since tick.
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
	for _, in := range s.spill {
		f(in)
	}
	for in := range s.oneWay {
		f(in)
	}
}

// closeAll ends the contexts of all calls, and their streams for the given reason. It removes and
// returns the calls that had not started.
func (s *inCalls) closeAll(why error) (abandoned []*Incoming) {
	s.mu.Lock()
	s.stopped = true
	var ends []ending
	s.eachLocked(func(in *Incoming) {
		if in.started {
			ends = append(ends, in.endLocked(context.Canceled))
		} else {
			abandoned = append(abandoned, in)
		}
	})
	for _, in := range abandoned {
		s.removeLocked(in)
	}
	s.mu.Unlock()
	for _, e := range ends {
		e.tell(context.Canceled, why)
	}
	return abandoned
}

// ending is what has to end together with a call.
type ending struct {
	ctx    *CallContext
	stream *Stream
}

// endLocked records that a call ends. The caller holds the lock of serving.
func (in *Incoming) endLocked(why error) ending {
	if in.cancelled == nil {
		in.cancelled = why
	}
	return ending{in.ctx, in.stream}
}

// tell ends the stream before the context, because the handler may notice the context's end first.
func (e ending) tell(why, streamWhy error) {
	if e.stream != nil {
		e.stream.fail(streamWhy)
	}
	if e.ctx != nil {
		e.ctx.end(why)
	}
}
