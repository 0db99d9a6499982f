package socket

import "unicode/utf8"

const (
	// windowBytes may be on their way to a client before its watches wait. Buffers in kernels and proxies would otherwise hold
	// many seconds of old results.
	windowBytes = 32 << 10
	// pieceBytes limits a message. A browser sees no part of one, so on a slow link it would take a long one for silence.
	pieceBytes = 16 << 10
	// continued ends a message whose last line goes on in the next.
	continued = '\\'
	// maxUnacked is the number of messages beyond which later ones are counted together.
	maxUnacked = 1024
)

// window counts the output that a client has not acknowledged. socket.mu guards it.
//
// Invariant: bytes is the sum over unacked, plus the output that is being written.
type window struct {
	turn    chan struct{} // held by the watch that sends next
	bytes   int
	sent    uint64 // messages
	unacked []sentMessage
}

type sentMessage struct {
	number uint64
	bytes  int
}

// acknowledge takes the number of messages that the client has received.
func (s *socket) acknowledge(received uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for w := s.window; w != nil && len(w.unacked) > 0 && w.unacked[0].number <= received; w.unacked = w.unacked[1:] {
		w.bytes -= w.unacked[0].bytes
	}
	s.drained.Broadcast()
}

func (s *socket) isWindowFullLocked() bool {
	return s.window != nil && s.window.bytes+len(s.out) >= windowBytes
}

// awaitWindow waits until it is a watch's turn and the window has room, or the operation ends. Call done after sending.
func (s *socket) awaitWindow(op *operation) (done func()) {
	if s.window == nil {
		return func() {}
	}
	select {
	case s.window.turn <- struct{}{}:
	case <-op.ctx.Done():
		return func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for s.isWindowFullLocked() && op.ctx.Err() == nil {
		s.drained.Wait()
	}
	return func() { <-s.window.turn }
}

// writePieces is write for a client that acknowledges. Each piece is valid UTF-8.
func (s *socket) writePieces(out []byte) error {
	for len(out) > 0 {
		size := min(len(out), pieceBytes)
		for size < len(out) && !utf8.RuneStart(out[size]) {
			size++
		}
		piece := out[:size-1] // The end of a message ends its last line.
		if out[size-1] != '\n' {
			piece = append(out[:size:size], continued)
		}
		out = out[size:]
		s.countMessage(size)
		if err := s.write(piece); err != nil {
			return err
		}
	}
	return nil
}

func (s *socket) countMessage(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.window
	w.sent++
	if last := len(w.unacked) - 1; last == maxUnacked {
		bytes += w.unacked[last].bytes
		w.unacked = w.unacked[:last]
	}
	w.unacked = append(w.unacked, sentMessage{number: w.sent, bytes: bytes})
}
