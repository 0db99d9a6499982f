package mesh

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// maxIdleWorkers is how many goroutines may wait for the next call. While many calls run there are
// more, and the excess ends after them.
const maxIdleWorkers = 256

// workers runs calls on reused goroutines. Reuse saves growing a new stack for each call to the
// size that its handler needs.
type workers struct {
	queue chan *Incoming // unbuffered: a send succeeds only if a worker waits
	idle  atomic.Int32
	wg    sync.WaitGroup
}

func (w *workers) init() { w.queue = make(chan *Incoming) }

// run serves in on an idle worker, or else on a new one. It never blocks.
func (w *workers) run(in *Incoming) {
	select {
	case w.queue <- in:
	default:
		w.wg.Add(1)
		go w.loop(in)
	}
}

func (w *workers) loop(in *Incoming) {
	defer w.wg.Done()
	for in != nil {
		in.conn.serve(in)
		if w.idle.Add(1) > maxIdleWorkers {
			w.idle.Add(-1)
			return
		}
		in = <-w.queue // nil after stop
		w.idle.Add(-1)
	}
}

// stop ends all workers and waits for the handlers that still run. run must not be called any more.
func (w *workers) stop() {
	close(w.queue)
	w.wg.Wait()
}

// serve runs one admitted call. If the Handler ends its goroutine (runtime.Goexit), serve does not
// return, but the call ends nevertheless.
func (c *Conn) serve(in *Incoming) {
	defer c.served(in)
	if in.parts != nil {
		in.Body = in.parts.join()
	}
	if in.place != nil && !in.place.Ready() && !c.awaitPlace(in) {
		return
	}
	if !in.inline && !in.Due.IsZero() && time.Until(in.Due) <= 0 { // Until reads one clock, Now reads two
		c.ep.stats.add(CallsExpired, 1)
		_ = in.Reply(CodeDeadlineExceeded, refusal(fmt.Sprintf("no answer to %.128s within the deadline: it passed before the call could start", in.Method)), nil)
		return
	}
	c.ep.cfg.Handler.ServeCall(in)
}

// served finishes a call that serve has run. After Detach it is called twice, and the second time
// counts.
func (c *Conn) served(in *Incoming) {
	if in.halves.Load() > 0 && in.halves.Add(-1) > 0 {
		return
	}
	if !in.replied {
		_ = in.Reply(CodeInternal, message("the handler gave no reply"), nil)
	}
	if in.stream != nil {
		in.stream.discard()
	}
	if in.parts != nil {
		c.unreserve(in.declared())
	}
	if in.inline {
		if in.own {
			in.ctx.end(context.Canceled)
		}
		in.reset() // the reader uses it again
		return
	}
	if in.oneWay {
		in.place.Release()
		if in.ctx != nil {
			in.ctx.end(context.Canceled)
		}
		c.ep.served.Add(-1)
		if c.inCalls.done(in) == 0 {
			c.inCalls.settled()
			c.left()
		}
	}
	c.ep.putIncoming(in)
}
