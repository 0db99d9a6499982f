package mprpc

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

const (
	// smallFlush is the size in bytes below which the writer yields once before writing, so that
	// responses that are almost ready share the write.
	smallFlush = 16 << 10
	// writeChunk is the maximum number of bytes written under one deadline.
	writeChunk = 256 << 10
	// maxIdleWriteBuffer is the size in bytes of the largest write buffer that is kept for reuse.
	maxIdleWriteBuffer = 64 << 10
)

// writeQueue buffers outgoing messages. It swaps two buffers: one is filled while the other is
// being written. queuedHeld and writingHeld are the bytes reserved for them.
type writeQueue struct {
	queue, spare            []byte
	queuedHeld, writingHeld int
}

func (o *writeQueue) bytes() int  { return o.queuedHeld + o.writingHeld }
func (o *writeQueue) empty() bool { return o.bytes() == 0 }

// respond queues the response to a request. If it would exceed the memory limit, the client gets
// ResourceExhausted instead.
func (c *conn) respond(id uint64, r reply) {
	if r.err != nil {
		r.err = sanitize(r.err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return
	}
	if !c.holdLocked(r.size()) {
		c.g.stats.add(overLimit)
		r = reply{err: rpc.Errorf(rpc.ResourceExhausted, "the reply was dropped because unread replies have filled the buffer; read replies sooner")}
		c.forceLocked(r.size())
	}
	c.out.queue = r.append(c.out.queue, id)
	c.out.queuedHeld += r.size()
	c.changed.Broadcast()
}

func (c *conn) writeLoop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for {
		for len(c.out.queue) == 0 && c.err == nil {
			c.changed.Wait()
		}
		if c.err == nil && len(c.out.queue) < smallFlush {
			c.mu.Unlock()
			runtime.Gosched()
			c.mu.Lock()
		}
		if c.err != nil {
			return
		}
		if err := c.writeLocked(); err != nil {
			c.mu.Unlock()
			c.fail(err)
			c.mu.Lock()
		}
	}
}

// writeLocked writes the whole queue. It releases mu during the write.
func (c *conn) writeLocked() error {
	o := &c.out
	out := o.queue
	o.queue = o.spare[:0]
	o.spare = nil
	o.writingHeld = o.queuedHeld
	o.queuedHeld = 0
	c.mu.Unlock()
	err := c.write(out)
	c.mu.Lock()
	c.releaseLocked(o.writingHeld)
	o.writingHeld = 0
	if cap(out) <= maxIdleWriteBuffer {
		o.spare = out
	}
	c.changed.Broadcast()
	return err
}

func (c *conn) write(out []byte) error {
	for len(out) > 0 {
		_ = c.nc.SetWriteDeadline(time.Now().Add(writeTimeout))
		n, err := c.nc.Write(out[:min(len(out), writeChunk)])
		if errors.Is(err, os.ErrDeadlineExceeded) {
			return fmt.Errorf("%w: %w", errSlowReader, err)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", errDisconnected, err)
		}
		out = out[n:]
	}
	return nil
}
