package socket

import (
	"context"
	"net/http"
	"runtime"
	"slices"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/respond"
)

// Sizes of a socket's output, in bytes.
const (
	freeBacklog        = 4 << 10  // counts against no quota
	frameSize          = 64 << 10 // also the backlog at which chunks and notices wait
	freeBackendBacklog = 4 << 20  // like the response on an HTTP connection
	maxBacklog         = 16 << 20
	maxWaitingReplies  = 128 << 20 // of a backend
)

// send queues a line, which ends with a newline. It never blocks.
func (s *socket) send(line []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendLocked(line)
}

func (s *socket) sendLocked(line []byte) {
	if s.status != 0 {
		return
	}
	if err := s.chargeOutputLocked(len(line)); err != nil {
		s.closeLocked(err)
		return
	}
	s.out = append(s.out, line...)
	s.flushLocked()
}

// chargeOutputLocked makes room for n more bytes of output.
func (s *socket) chargeOutputLocked(n int) error {
	backlog := len(s.out) - s.outPaced
	free := freeBacklog
	if s.backend {
		free = freeBackendBacklog
	}
	switch {
	case backlog > maxBacklog:
		return problem.New(http.StatusTooManyRequests, "too much output is waiting for this client; read it sooner")
	case backlog+n > free:
		return s.outCharges.reserve(s.Quotas.Bodies, s.who.Load(), n)
	}
	return nil
}

// sendPaced queues a chunk or a notice of an operation. It waits for a slow client, which slows the sender.
func (s *socket) sendPaced(op *operation, line []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendPacedLocked(op, line)
	return op.ctx.Err()
}

func (s *socket) sendPacedLocked(op *operation, line []byte) {
	for (len(s.out) > frameSize || !s.backend && s.isWindowFullLocked()) && op.ctx.Err() == nil {
		s.drained.Wait()
	}
	s.sendForLocked(op, line)
}

// sendForLocked queues the line of an operation that has waited for room.
func (s *socket) sendForLocked(op *operation, line []byte) {
	if op.ctx.Err() != nil {
		return
	}
	if !s.backend {
		s.sendLocked(line)
		return
	}
	// These bytes take no quota, whose exhaustion would fail all calls of the socket.
	s.outPaced += len(line)
	s.out = append(s.out, line...)
	s.flushLocked()
}

func (s *socket) flushLocked() {
	if !s.flushing {
		s.flushing = true
		s.workers.Go(s.flush)
	}
}

// flush writes until no output is left, and then completes a close.
func (s *socket) flush() {
	for {
		if s.expectsReplies() {
			runtime.Gosched() // This lets the other runnable calls join the write.
		}
		out, held, status := s.takeOutput()
		if len(out) == 0 {
			if status != 0 {
				s.finish(status)
			}
			return
		}
		var err error
		if s.window != nil {
			err = s.writePieces(out)
		} else {
			err = s.write(out[:len(out)-1]) // The end of the message ends the last line.
		}
		if err != nil {
			s.abort(err)
			_ = s.conn.CloseNow() // an unfinished message would block the next write for ever
		}
		held.release()
	}
}

func (s *socket) expectsReplies() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.out) > 0 && s.calls > 0
}

// takeOutput empties the backlog. If it was empty, the flush ends; that of a closed socket is the last.
func (s *socket) takeOutput() (out []byte, held charges, status websocket.StatusCode) {
	s.mu.Lock()
	defer s.mu.Unlock()
	out = s.out
	held = s.outCharges
	if s.window != nil {
		s.window.bytes += len(out)
	}
	s.out = nil
	s.outPaced = 0
	s.outCharges = nil
	s.flushing = len(out) > 0 || s.status != 0
	s.drained.Broadcast()
	return out, held, s.status
}

// write sends one message. Each frame has its own deadline, so that a large backlog buys a client no time.
func (s *socket) write(message []byte) error {
	extend := func() {
		_ = s.raw.SetWriteDeadline(time.Now().Add(respond.TransferTimeout(s.ClientTimeout, frameSize)))
	}
	extend()
	defer func() { _ = s.raw.SetWriteDeadline(time.Time{}) }()
	if len(message) <= frameSize {
		return s.conn.Write(context.Background(), websocket.MessageText, message)
	}
	w, err := s.conn.Writer(context.Background(), websocket.MessageText)
	if err != nil {
		return err
	}
	for frame := range slices.Chunk(message, frameSize) {
		if _, err := w.Write(frame); err != nil {
			return err
		}
		s.progress.Store(true)
		extend()
	}
	return w.Close()
}
