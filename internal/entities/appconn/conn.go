package appconn

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/entities/appproto"
)

const (
	tickInterval = 100 * time.Millisecond
	closeTimeout = time.Second            // for writing the "close" line
	slowDrain    = 500 * time.Millisecond // after which a draining process gets a successor
	// canceledFor is how long the lines of a canceled call are expected, and dropped without an error.
	canceledFor = time.Minute
)

// conn is the connection of one process.
//
// Invariant: ids are never reused, and a call is in calls exactly while its goroutine waits for the app. So a
// line that comes late, twice or with another id has no effect.
type conn struct {
	pool   *Pool
	socket net.Conn
	in     *bufio.Reader
	out    writer
	ctx    context.Context // done once the connection closes
	close  context.CancelCauseFunc

	// These are constant after the handshake.
	worker int
	kinds  []appproto.Kind
	slot   uint64 // determines its keys; the lowest free one, so that a restarted process gets its keys back

	outdated atomic.Bool // see Conns.Outdate
	retired  atomic.Bool // it gets no more calls
	stalled  atomic.Bool
	lastID   atomic.Uint64 // written under mu

	mu        sync.Mutex
	calls     map[uint64]*call
	canceled  map[uint64]time.Time // the calls that the app has yet to finish
	draining  time.Time            // since when; zero if it is not
	replacing bool                 // Config.Replace was called
	liveness  liveness
}

func newConn(p *Pool, socket net.Conn) *conn {
	c := &conn{
		pool: p, socket: socket, in: bufio.NewReaderSize(socket, 64<<10), out: writer{wake: make(chan struct{}, 1)},
		calls: map[uint64]*call{}, canceled: map[uint64]time.Time{},
	}
	c.ctx, c.close = context.WithCancelCause(context.Background())
	return c
}

func (c *conn) available() bool { return !c.retired.Load() && !c.stalled.Load() }
func (c *conn) current() bool   { return !c.retired.Load() && !c.outdated.Load() }

// run serves the connection until it closes.
func (c *conn) run() {
	defer c.socket.Close()
	err := c.readHello()
	if err == nil {
		err = c.pool.join(c)
	}
	if err == nil {
		c.pool.cfg.Changed()
		err = c.serve()
	}
	c.pool.leave(c, err)
	c.pool.cfg.Changed()
	if e, ok := errors.AsType[*protocolError](err); ok {
		_ = c.socket.SetDeadline(time.Now().Add(closeTimeout))
		_, _ = c.socket.Write(lineOf("close", e))
		if half, ok := c.socket.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
			_, _ = io.Copy(io.Discard, c.socket) // closing with unread data would reset the connection, and lose that line
		}
	}
}

// serve returns why the connection must close, after it has failed the calls.
func (c *conn) serve() error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { c.close(c.read()) })
	tasks.Go(func() { _ = c.out.run(c.ctx, c.socket) }) // the reader fails too, after the app's last results
	for pause.For(c.ctx, tickInterval) {
		c.tick()
	}
	_ = c.socket.SetReadDeadline(time.Now())
	_ = c.socket.SetWriteDeadline(time.Now().Add(closeTimeout))
	c.mu.Lock()
	defer c.mu.Unlock()
	cause := appproto.ErrBroken
	if c.retired.Swap(true) { // its exit was planned, so no call is to blame
		cause = appproto.ErrRetry
	}
	for _, call := range c.calls {
		if !call.finished {
			call.fail(cause)
		}
	}
	return context.Cause(c.ctx)
}

var errHung = errors.New("the app has not answered for " + hungAfter.String() + "; it is frozen, or some code blocks its event loop")

// tick is the watchdog.
func (c *conn) tick() {
	c.mu.Lock()
	defer c.mu.Unlock()
	verdict := c.liveness.tick(tickInterval)
	c.setStalled(verdict >= stalled)
	c.pingLocked(idlePing)
	maps.DeleteFunc(c.canceled, func(_ uint64, at time.Time) bool { return time.Since(at) > canceledFor })
	if verdict >= blocked {
		for id, call := range c.calls {
			if id > c.liveness.lastCall && !call.finished {
				call.fail(appproto.ErrRetry)
			} else if verdict == hung && call.step && !call.finished { // its own timeout may be hours away
				call.fail(errHung)
			}
		}
	}
	if verdict == hung {
		c.replaceLocked("it is unresponsive")
	} else if !c.draining.IsZero() && time.Since(c.draining) > slowDrain && len(c.pool.OfWorker(c.worker)) == 1 {
		c.replaceLocked("it is finishing long calls before it exits")
	}
	if verdict == hung && len(c.calls) == 0 {
		c.close(c.violation(unresponsive, "the process has not answered a ping for %v; a handler blocks its event loop, or it has stopped reading", c.liveness.unanswered))
	}
}

func (c *conn) replaceLocked(reason string) {
	if !c.replacing && !c.outdated.Load() {
		c.replacing = true
		c.pool.cfg.Replace(c.worker, reason)
	}
}

func (c *conn) setStalled(is bool) {
	if c.stalled.Swap(is) != is {
		c.pool.cfg.Changed()
	}
}

func (c *conn) pingLocked(interval time.Duration) {
	if c.liveness.ping(time.Now(), interval, c.lastID.Load()) {
		c.out.push([]byte(`{"ping":true}` + "\n"))
	}
}

func (c *conn) closeIfDrainedLocked() {
	if !c.draining.IsZero() && len(c.calls) == 0 {
		c.close(&protocolError{drained, "all calls have finished"})
	}
}

func (c *conn) runsCallUpTo(last uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id := range c.calls {
		if id <= last {
			return true
		}
	}
	return false
}

var errTooLong = errors.New("the line is too long")

// readLine returns a copy of the next line. If that exceeds limit bytes, it skips the line, and returns its start
// with errTooLong.
func (c *conn) readLine(limit int) ([]byte, error) {
	parts := make([][]byte, 0, 1)
	for size := 0; ; {
		part, err := c.in.ReadSlice('\n')
		size += len(part)
		tooLong := size > limit+len("\n")
		if !tooLong {
			parts = append(parts, bytes.Clone(part))
		}
		switch {
		case err == bufio.ErrBufferFull:
		case err != nil:
			return nil, err
		case tooLong:
			return parts[0], errTooLong
		case len(parts) == 1:
			return parts[0], nil
		default:
			return slices.Concat(parts...), nil
		}
	}
}

// read handles the app's lines until the connection fails, or a line that belongs to no call is invalid.
func (c *conn) read() error {
	for {
		line, err := c.readLine(appproto.MaxResponse)
		if err == errTooLong {
			err = c.violation(lineTooLong, "more than %d bytes; a state may have %d", appproto.MaxResponse, appproto.MaxState)
		} else if err != nil {
			return err
		}
		if id, final := appproto.PeekLine(line); id != 0 {
			c.deliver(id, line, final, err)
		} else if err != nil {
			return err
		} else if err := c.control(line); err != nil {
			return err
		}
	}
}

// deliver passes a line to its call, or fails the call if invalid is not nil.
func (c *conn) deliver(id uint64, line []byte, final bool, invalid error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.liveness.heard = true
	switch call := c.calls[id]; {
	case call != nil && !call.finished:
		call.receiveLocked(line, final, invalid)
	case id > c.lastID.Load():
		_ = c.violation(unknownCall, "dropped a line for call %d, which the node has not sent", id)
	case c.canceled[id].IsZero():
		_ = c.violation(finishedCall, "dropped a line for call %d, which already has its result", id)
	case final:
		delete(c.canceled, id)
	}
}

// control handles a line that belongs to no call.
func (c *conn) control(text []byte) error {
	var line struct {
		Pong, Drain bool
		Late        *struct{ Method, Key, Detail string }
	}
	if err := json.Unmarshal(text, &line); err != nil {
		return c.violation(invalidLine, "%.64q: %v", text, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case line.Pong:
		c.liveness.waiting = false
		c.setStalled(false)
	case line.Drain:
		c.draining = time.Now()
		c.retired.Store(true)
		c.pool.cfg.Changed()
		c.closeIfDrainedLocked()
	case line.Late != nil:
		_ = c.violation(lateEffect, "%.128s for key %.128q: %.500s", line.Late.Method, line.Late.Key, line.Late.Detail)
	default:
		return c.violation(invalidLine, `%.64q: want a call's "id", "pong", "drain" or "late"`, text)
	}
	return nil
}
