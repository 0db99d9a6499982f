package appconn

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/apps/appproto"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/traffic/admission"
)

const (
	readBufferBytes = 64 << 10

	// tickInterval is how often the watchdog runs.
	tickInterval = 100 * time.Millisecond
	// closeTimeout limits the writing of the "close" line.
	closeTimeout = time.Second
	// slowDrain is the time after which a draining process gets a successor.
	slowDrain = 500 * time.Millisecond
	// canceledFor is how long the lines of a canceled call are expected, and dropped without an error.
	canceledFor = time.Minute
)

// conn is the connection of one process.
//
// Invariant: ids are never reused, and a call is in calls exactly while its goroutine waits for the app. So a
// line that comes late, twice or with another id has no effect.
type conn struct {
	pool   *Pool
	id     uint64 // from 1
	socket net.Conn
	in     *bufio.Reader
	out    writer
	// window limits the calls that are sent and not started.
	window *admission.Queue
	// ctx is done once the connection closes, and close gives it its cause.
	ctx   context.Context
	close context.CancelCauseFunc

	// The fields of this group are constant after the handshake.
	worker int
	kinds  []appproto.Kind
	// slot determines the connection's keys. It is the lowest free one, so that a restarted process gets its keys back.
	slot uint64

	// outdated means that the connection retires when another joins. See Conns.Outdate.
	outdated atomic.Bool
	// retired means that it gets no more calls.
	retired atomic.Bool
	// stalled means that it gets no calls until it answers a ping.
	stalled atomic.Bool
	// lastID is the id of the latest call. It is written under mu.
	lastID atomic.Uint64

	mu    sync.Mutex
	calls map[uint64]*call
	// canceled has the calls that the node has canceled and the app has yet to finish; see expectResultLocked.
	canceled map[uint64]context.CancelFunc
	// draining is when the app has asked to drain. It is zero if it has not.
	draining time.Time
	// replacing means that Config.Replace was called.
	replacing bool
	liveness  liveness
	// mayHitBreakpoint means that the process may stop at a breakpoint; see Config.AllowBreakpoints.
	mayHitBreakpoint bool
	// blocked is closed and replaced at each tick that finds the process blocked.
	blocked chan struct{}
}

func newConn(p *Pool, socket net.Conn) *conn {
	c := &conn{
		id:       p.lastID.Add(1),
		pool:     p,
		socket:   socket,
		in:       bufio.NewReaderSize(socket, readBufferBytes),
		out:      writer{wake: make(chan struct{}, 1)},
		window:   admission.NewWindow(),
		blocked:  make(chan struct{}),
		calls:    map[uint64]*call{},
		canceled: map[uint64]context.CancelFunc{},
	}
	c.ctx, c.close = context.WithCancelCause(context.Background())
	return c
}

// available reports whether the connection takes a new call now.
func (c *conn) available() bool { return !c.retired.Load() && !c.stalled.Load() }

// current reports whether the connection is meant to stay.
func (c *conn) current() bool { return !c.retired.Load() && !c.outdated.Load() }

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
		c.sendClose(e)
	}
}

// sendClose tells the app why the node closes the connection.
func (c *conn) sendClose(e *protocolError) {
	_ = c.socket.SetDeadline(time.Now().Add(closeTimeout))
	_, _ = c.socket.Write(lineOf("close", e))

	// Closing with unread data would reset the connection, and the app would lose that line.
	half, ok := c.socket.(interface{ CloseWrite() error })
	if ok && half.CloseWrite() == nil {
		_, _ = io.Copy(io.Discard, c.socket)
	}
}

// serve returns why the connection must close, after it has failed the calls.
func (c *conn) serve() error {
	var tasks sync.WaitGroup
	defer tasks.Wait()
	tasks.Go(func() { c.close(c.read()) })
	// The writer's error can be ignored: the reader fails too, but only after it has read the app's last results.
	tasks.Go(func() { _ = c.out.run(c.ctx, c.socket) })

	for pause.Sleep(c.ctx, tickInterval) {
		c.tick()
	}

	// The deadlines make the reader and the writer return.
	_ = c.socket.SetReadDeadline(time.Now())
	_ = c.socket.SetWriteDeadline(time.Now().Add(closeTimeout))

	c.mu.Lock()
	defer c.mu.Unlock()
	cause := appproto.ErrBroken
	if planned := c.retired.Swap(true); planned {
		cause = appproto.ErrRetry // No call is to blame for the exit.
	}
	for _, call := range c.calls {
		if !call.finished {
			call.fail(cause)
		}
	}
	return context.Cause(c.ctx)
}

var errHung = errors.New("the app has not answered for " + hungAfter.String() +
	"; it is frozen, or some code blocks its event loop")

// tick is the watchdog.
func (c *conn) tick() {
	c.mu.Lock()
	defer c.mu.Unlock()
	verdict := c.liveness.tick(tickInterval)
	if c.mayHitBreakpoint { // It stays available, or its keys would move, and the call would run again elsewhere.
		verdict = min(verdict, blocked)
	}
	c.setStalled(verdict >= stalled && !c.mayHitBreakpoint)
	c.pingLocked(idlePing)
	if verdict >= blocked {
		c.failStuckCallsLocked(verdict)
	}

	if verdict == hung {
		c.replaceLocked("it is unresponsive")
		if len(c.calls) == 0 {
			c.close(c.violation(unresponsive,
				"the process has not answered a ping for %v; a handler blocks its event loop, or it has stopped reading",
				c.liveness.unanswered))
		}
		return
	}

	drainsSlowly := !c.draining.IsZero() && time.Since(c.draining) > slowDrain
	if drainsSlowly && len(c.pool.OfWorker(c.worker)) == 1 {
		c.replaceLocked("it is finishing long calls before it exits")
	}
}

// failStuckCallsLocked fails the calls that must not wait for a process that is blocked or hung.
func (c *conn) failStuckCallsLocked(verdict health) {
	close(c.blocked)
	c.blocked = make(chan struct{})
	for id, call := range c.calls {
		if call.finished {
			continue
		}
		// The process reads in order, so it has not started a call that follows the unanswered ping.
		notStarted := id > c.liveness.lastCall
		switch {
		case notStarted:
			call.fail(appproto.ErrRetry)
		case verdict == hung && call.step:
			call.fail(errHung) // The step's own timeout may be hours away.
		}
	}
}

// replaceLocked asks for a successor, unless one is expected already.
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
		c.close(&protocolError{Reason: drained, Detail: "all calls have finished"})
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
