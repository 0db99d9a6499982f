package mprpc

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/mesh"
)

const (
	// pauseAt is how many bytes of answers may wait for a client before the gateway stops reading
	// from it. The answers to requests already read come on top, up to Limits.MaxHeld.
	pauseAt = 1 << 20
	// mark is how many bytes of a message must arrive to extend its deadline by another
	// MessageTimeout.
	mark = 256 << 10
	// lingering is how long a stream that the gateway ends stays open for reading. Otherwise the
	// client's last bytes could cause a reset before the client has read its answers.
	lingering = time.Second
)

// conn is one client.
//
// Invariant: calls counts the tasks that serve requests and notifications. Each task queues its
// answer before it ends. The function that sets err also closes the stream, and nothing is queued
// afterwards. held is this client's share of the bytes held by the gateway.
type conn struct {
	g      *Gateway
	nc     net.Conn
	who    Client
	in     *inbox // used only by the reader
	ctx    context.Context
	cancel context.CancelFunc
	tasks  sync.WaitGroup // the writer and the calls
	place  *mesh.Stranger
	order  mesh.Sequencer
	used   atomic.Bool // whether calls is not 0

	mu      sync.Mutex
	changed *sync.Cond // broadcast when anything below changes
	calls   int
	held    int // bytes
	out     outbox
	program *program // what the client serves; nil: nothing
	parting error    // why no more requests are accepted from the client; nil: they are
	err     error
}

func newConn(g *Gateway, nc net.Conn, who Client) *conn {
	c := &conn{g: g, nc: nc, who: who}
	c.ctx, c.cancel = context.WithCancel(g.ctx)
	c.changed = sync.NewCond(&c.mu)
	c.in = newInbox(nc, g.cfg.Limits.MaxMessage, c.hold)
	return c
}

// run serves the client until the stream and all its tasks have ended.
func (c *conn) run() {
	c.tasks.Go(c.writeLoop)
	err := c.readLoop()
	c.endProgram()
	switch {
	case errors.Is(err, io.EOF) && !c.in.begun():
		c.cancel()
		c.flush()
		err = errGone
	case err == errStopping || err == errExpired:
		c.flush()
		c.linger()
	}
	c.fail(err)
	c.tasks.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releaseLocked(c.held)
	c.report()
}

// readLoop reads requests until the stream ends, violates the protocol or is drained.
func (c *conn) readLoop() error {
	var due time.Time // deadline of the message that is arriving; zero: none
	seen := 0         // bytes of it that had arrived when due was last set
	for {
		msg, err := c.in.next()
		if err != nil {
			return violation(err)
		}
		if msg != nil {
			due = time.Time{}
			if err := c.take(msg); err != nil {
				return err
			}
			continue
		}
		switch here := c.in.to - c.in.from; {
		case here == 0:
			due = time.Time{}
		case due.IsZero() || here-seen >= mark:
			due, seen = time.Now().Add(c.g.cfg.Limits.MessageTimeout), here
		}
		if err := c.read(due); err != nil {
			return err
		}
	}
}

// read waits for more bytes until due.
func (c *conn) read(due time.Time) error {
	c.mu.Lock()
	switch {
	case c.err != nil:
		c.mu.Unlock()
		return c.err
	case c.partedLocked():
		defer c.mu.Unlock()
		return c.parting
	}
	_ = c.nc.SetReadDeadline(due) // under mu, because drain sets a deadline too
	c.mu.Unlock()
	n, err := c.in.fill()
	switch {
	case n > 0: // the next read returns the error again
		return nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		c.mu.Lock()
		defer c.mu.Unlock()
		switch {
		case c.partedLocked():
			return c.parting
		case c.parting != nil && (due.IsZero() || time.Now().Before(due)):
			return nil // answers of the client's program are still to come
		}
		return errSlowMessage
	}
	return err
}

// partedLocked reports whether nothing more is read from the client.
func (c *conn) partedLocked() bool { return c.parting != nil && !c.program.busy() }

// take starts to serve one message. The error is a violation of the protocol, or means that the
// stream is ending.
func (c *conn) take(msg []byte) error {
	var m wire.RPCMessage
	if err := wire.ParseRPC(msg, &m); err != nil {
		if c.serves() && c.answered(msg) {
			return nil
		}
		return violation(err)
	}
	r := &request{c: c, notify: m.Notify, id: m.ID, size: len(msg)}
	refused, err := c.begin(r)
	if err != nil {
		return err
	}
	if refused != nil {
		c.g.stats.add(overLimit)
		c.g.stats.add(failures)
		if r.notify {
			c.g.dropped(m.Method, refused)
		} else {
			c.answer(r.id, reply{err: dispatch.MarkNotExecuted(refused, true)})
		}
		return nil
	}
	c.g.stats.add(calls)
	own := make([]byte, 0, len(m.Method)+len(m.Params)) // a copy, because the inbox reuses its buffer
	own = append(append(own, m.Method...), m.Params...)
	r.method, r.params = own[:len(m.Method)], own[len(m.Method):]
	r.sequence()
	c.tasks.Go(r.serve)
	return nil
}

// flush waits until all requests are answered and the answers are written, or the stream has
// failed.
func (c *conn) flush() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for c.err == nil && (c.calls > 0 || !c.out.empty()) {
		c.changed.Wait()
	}
}

// linger half-closes the stream and discards what still arrives, for up to lingering.
func (c *conn) linger() {
	half, ok := c.nc.(interface{ CloseWrite() error })
	if !ok || half.CloseWrite() != nil {
		return
	}
	_ = c.nc.SetReadDeadline(time.Now().Add(lingering))
	_, _ = io.Copy(io.Discard, c.nc)
}

// drain makes the reader stop for the given reason, so that run finishes. Calls to the client's
// program finish first.
func (c *conn) drain(why error) {
	c.withdraw()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.parting == nil {
		c.parting = why
		c.wakeLocked()
		c.changed.Broadcast()
	}
}

// wakeLocked makes the reader look again whether it is to stop.
func (c *conn) wakeLocked() { _ = c.nc.SetReadDeadline(time.Unix(1, 0)) }

// fail ends the stream. The first reason is kept.
func (c *conn) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return
	}
	c.err = err
	c.cancel()
	_ = c.nc.Close()
	c.changed.Broadcast()
}

// report counts and logs the reason why the stream ended.
func (c *conn) report() {
	if crowded := c.place.Displaced(); crowded != nil && c.err == mesh.ErrCrowded {
		c.err = crowded // this error names the address with too many clients
	}
	for _, known := range []struct {
		err error
		as  counter
	}{
		{errProtocol, malformed},
		{errTooLarge, tooLarge},
		{errSlowMessage, timeouts},
		{errSlowReader, timeouts},
		{errOverloaded, overLimit},
		{mesh.ErrCrowded, displaced},
	} {
		if errors.Is(c.err, known.err) {
			c.g.stats.add(known.as)
			c.g.log.Warn().Err(c.err).Stringer("remote", c.nc.RemoteAddr()).Msg("MessagePack-RPC connection ended")
			return
		}
	}
	c.g.log.Debug().Err(c.err).Stringer("remote", c.nc.RemoteAddr()).Msg("MessagePack-RPC client left")
}
