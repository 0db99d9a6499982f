package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/coder/websocket"
)

const (
	pingInterval = 15 * time.Second
	closeTimeout = 5 * time.Second // for the last output and the closing handshake
	maxHello     = 16 << 10        // bytes in the first line
	freeBacklog  = 4 << 10         // bytes of output that count against no quota
	frameSize    = 64 << 10        // also the backlog at which chunks and notices wait
	maxBacklog   = 16 << 20
	maxLineRate  = 1000     // per second and socket of a user; a control frame and each 4 KiB count as one
	maxFraming   = 16 << 10 // bytes per second outside of lines; more than the read buffers hold
	frameHeader  = 14       // bytes, at most
)

// smallHijacker replaces the buffers of net/http, which would keep its whole connection state alive.
type smallHijacker struct {
	http.ResponseWriter
	socket *socket
	conn   net.Conn
}

func (h *smallHijacker) Hijack() (_ net.Conn, rw *bufio.ReadWriter, err error) {
	if h.conn, rw, err = http.NewResponseController(h.ResponseWriter).Hijack(); err == nil && rw.Reader.Buffered() == 0 {
		rw = bufio.NewReadWriter(bufio.NewReaderSize(h.conn, 512), bufio.NewWriterSize(h.conn, 1024))
	}
	return meteredConn{h.conn, h.socket}, rw, err
}

// meteredConn throttles a flood of empty or tiny frames, which the WebSocket library consumes without returning.
type meteredConn struct {
	net.Conn
	socket *socket
}

func (c meteredConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if s := c.socket; s.framing.Add(int64(n)) > maxFraming {
		s.framing.Store(0)
		s.throttle(maxLineRate)
	}
	return n, err
}

// charges are the reservations of quota for one buffer.
type charges []func()

func (c *charges) add(release func(), err error) error {
	if err == nil {
		*c = append(*c, release)
	}
	return err
}

func (c *charges) release() {
	for _, release := range *c {
		release()
	}
	*c = nil
}

// messageReader drops the bytes of a failed read, which the WebSocket library returns without unmasking them.
type messageReader struct{ io.Reader }

func (r messageReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		return 0, err
	}
	return n, err
}

// nextMessage waits for a message. Only then does the socket take a buffer.
func (s *socket) nextMessage() error {
	_ = s.raw.SetReadDeadline(time.Time{})
	kind, r, err := s.conn.Reader(context.Background())
	if err != nil {
		return err
	} else if kind != websocket.MessageText {
		return badRequest("a binary message; want lines of JSON in text messages")
	}
	if s.in, _ = s.g.connected.readers.Get().(*bufio.Reader); s.in == nil {
		s.in = bufio.NewReader(nil)
	}
	s.in.Reset(messageReader{r})
	return nil
}

// readLine returns the next line, which may be empty. Messages are never buffered, so only lines have a limit.
func (s *socket) readLine(limit int) (line []byte, err error) {
	if s.in == nil {
		if err := s.nextMessage(); err != nil {
			return nil, err
		}
	}
	var held charges
	defer held.release()
	for start := time.Now(); ; s.progress.Store(true) {
		s.throttle(1)
		_ = s.raw.SetReadDeadline(start.Add(transferTimeout(s.g.cfg.Limits.ClientTimeout, len(line))))
		part, err := s.in.ReadSlice('\n')
		s.framing.Store(max(0, s.framing.Load()-int64(len(part)+frameHeader)))
		switch line = append(line, part...); {
		case len(line) > limit:
			return nil, errTooLong(limit)
		case err == io.EOF:
			s.g.connected.readers.Put(s.in)
			s.in = nil
			return line, nil
		case !errors.Is(err, bufio.ErrBufferFull):
			return line, err
		case len(line) > maxHello:
			if err := held.add(s.g.bodies.reserve(s.who.Load(), int64(len(part)))); err != nil {
				return nil, err
			}
		}
	}
}

// throttle pauses the reader of an untrusted client at maxLineRate. The limit on calls does not cover pings,
// presence values and refused calls.
func (s *socket) throttle(lines int64) {
	if c := s.who.Load(); (c == nil || c.isUser()) && s.lines.Add(lines) >= maxLineRate {
		s.lines.Store(0)
		if since := s.linesSince.Load(); since != nil {
			time.Sleep(time.Second - time.Since(*since))
		}
		s.linesSince.Store(new(time.Now()))
	}
}

// send queues a line, which ends with a newline. It never blocks.
func (s *socket) send(line []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sendLocked(line)
}

func (s *socket) sendLocked(line []byte) {
	var err error
	switch {
	case s.status != 0:
		return
	case len(s.out) > maxBacklog:
		err = &httpError{status: http.StatusTooManyRequests, text: "too much output is waiting for this client; read it sooner"}
	case len(s.out)+len(line) > freeBacklog:
		err = s.outCharges.add(s.g.bodies.reserve(s.who.Load(), int64(len(line))))
	}
	if err != nil {
		s.closeLocked(err)
		return
	}
	s.out = append(s.out, line...)
	s.flushLocked()
}

// sendPaced queues a chunk or a notice of an operation. It waits for a slow client, which slows the sender.
func (s *socket) sendPaced(op *operation, line []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.out) > frameSize && op.ctx.Err() == nil {
		s.drained.Wait()
	}
	if op.ctx.Err() == nil {
		s.sendLocked(line)
	}
	return op.ctx.Err()
}

func (s *socket) flushLocked() {
	if !s.flushing {
		s.flushing = true
		s.workers.Submit(s.flush)
	}
}

// flush writes until no output is left, and then completes a close.
func (s *socket) flush() {
	for {
		s.mu.Lock()
		out, held, status := s.out, s.outCharges, s.status
		s.out, s.outCharges, s.flushing = nil, nil, len(out) > 0 || status != 0
		s.drained.Broadcast()
		s.mu.Unlock()
		if len(out) == 0 {
			if status != 0 {
				s.finish(status)
			}
			return
		}
		if err := s.write(out[:len(out)-1]); err != nil {
			s.abort(err)
			_ = s.conn.CloseNow() // an unfinished message would block the next write for ever
		}
		held.release()
	}
}

// write sends one message. Each frame has its own deadline, so that a large backlog buys a client no time.
func (s *socket) write(message []byte) error {
	extend := func() {
		_ = s.raw.SetWriteDeadline(time.Now().Add(transferTimeout(s.g.cfg.Limits.ClientTimeout, frameSize)))
	}
	defer func() { _ = s.raw.SetWriteDeadline(time.Time{}) }()
	if extend(); len(message) <= frameSize {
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

// ping closes the socket of a silent client. A long transfer delays the pong, and has its own deadline.
func (s *socket) ping() {
	ctx, cancel := context.WithTimeout(context.Background(), s.g.cfg.Limits.ClientTimeout)
	defer cancel()
	s.mu.Lock()
	busy := s.flushing
	s.mu.Unlock()
	if s.progress.Store(false); !busy {
		if err := s.conn.Ping(ctx); err != nil && !s.progress.Load() {
			s.abort(err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status == 0 {
		s.timer.Reset(pingInterval)
	}
}

// close ends all operations, and closes the socket after its queued output. A nil error means that the node is leaving.
func (s *socket) close(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeLocked(err)
}

func (s *socket) closeLocked(err error) {
	if s.status != 0 {
		return
	}
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		err = &httpError{status: http.StatusRequestTimeout, text: "the client did not send or read in time"}
	}
	var p problem
	switch s.status = websocket.StatusGoingAway; err.(type) {
	case *httpError, *callError:
		p = problemOf(http.Header{}, err) // the gateway's own, without internals
		s.status, s.out = 4000+websocket.StatusCode(p.Status), append(s.out, marshal(object{"error": p})...)
	}
	s.g.stats.socketsClosed.Add(p.Status)
	s.cancel()
	s.stopWatching()
	s.timer.Stop()
	s.timer = time.AfterFunc(closeTimeout, func() { s.abort(nil) })
	s.drained.Broadcast()
	s.flushLocked()
}

// abort closes the socket without waiting for the client.
func (s *socket) abort(err error) {
	s.close(err)
	nc := s.raw
	if secure, ok := nc.(*tls.Conn); ok { // its Close writes
		nc = secure.NetConn()
	}
	_ = nc.Close()
}

// finish runs once, after the last output.
func (s *socket) finish(status websocket.StatusCode) {
	_ = s.conn.Close(status, "")
	s.timer.Stop()
	s.release()
	s.g.connected.remove(s)
}
