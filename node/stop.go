package node

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/node/internal/deadline"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
)

// Stop leaves gracefully. It reports that the node is not ready, keeps serving for
// Limits.ShutdownDelay, announces that the node leaves, and waits until the others route past it.
// Then it hands off its state, runs the OnDrain functions, lets in-flight calls and streams finish,
// and closes everything.
//
// If state stays behind although another member serves its service, the error wraps ErrStateLeft.
//
// If ctx is done, Limits.DrainTimeout expires or Close is called first, Stop aborts the rest and
// returns an error. Calls then fail because their connection is closed, and both ends of a stream
// get Unavailable. Stop returns at most a second or two after the drain timeout. Further calls of
// Stop return the result of the first one. A handler that calls Stop waits for itself until the
// drain timeout; call Leave instead.
func (n *Node) Stop(ctx context.Context) error {
	first, running := n.beginStop()
	if !first {
		select {
		case <-n.life.stopped:
			return n.life.drainErr
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	n.delayShutdown(ctx)
	due := time.Now().Add(n.cfg.Limits.DrainTimeout)
	bounded, cancel := context.WithDeadline(ctx, due)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	handlers := make([]<-chan struct{}, 0, 2)
	var err error // a node that has not started has none
	if cluster := n.router.Cluster(); running && cluster != nil {
		drained, stateErr := n.leave(bounded, cluster)
		handlers, err = append(handlers, drained), n.leaveError(ctx, bounded.Err(), stateErr)
	}
	n.life.drainErr = err
	patience, cancel := context.WithDeadline(ctx, due) // bounded ends with the node
	defer cancel()
	n.shut(patience, handlers...)
	return err
}

// leaveError returns the error of Stop. aborted is why the leave was aborted, and stateErr says
// which state stays behind. Either may be nil.
func (n *Node) leaveError(ctx context.Context, aborted, stateErr error) (err error) {
	switch {
	case aborted == nil:
	case stateErr != nil: // the handoff has used up the time
		err = aborted
	case ctx.Err() == nil && errors.Is(aborted, context.DeadlineExceeded):
		err = fmt.Errorf("node %s stopped before all calls had finished, by its drain timeout of %v: %w",
			n.cfg.Name, n.cfg.Limits.DrainTimeout, aborted)
	default:
		err = fmt.Errorf("node %s stopped before all calls had finished: %w", n.cfg.Name, n.life.reason(aborted))
	}
	if stateErr != nil {
		n.log.Error().Err(stateErr).Msg("stopping with state that no other node has")
		if err == nil {
			return fmt.Errorf("node %s: %w", n.cfg.Name, stateErr)
		}
		return fmt.Errorf("node %s: %w: %w", n.cfg.Name, stateErr, err)
	}
	return err
}

// OnDrain registers a function that Stop runs once the node has given up its keys. Use it to drain
// a server in front of the node: stop accepting, and return when the accepted requests are
// complete. The node makes and serves calls until drain returns. drain's context is done at the
// drain timeout. Several functions run concurrently. Close runs none.
func (n *Node) OnDrain(drain func(ctx context.Context)) {
	n.life.mu.Lock()
	defer n.life.mu.Unlock()
	n.life.drains = append(n.life.drains, drain)
}

// runDrains starts the OnDrain functions. The channel is closed when all have returned.
func (n *Node) runDrains(ctx context.Context) <-chan struct{} {
	n.life.mu.Lock()
	drains := n.life.drains
	n.life.mu.Unlock()
	var all sync.WaitGroup
	for _, drain := range drains {
		all.Go(func() {
			_ = n.guard.Run("OnDrain function", func() error { drain(ctx); return nil }) // logs a panic
		})
	}
	done := make(chan struct{})
	n.life.callbacks.Go(func() {
		defer close(done)
		all.Wait()
	})
	return done
}

// delayShutdown waits for Limits.ShutdownDelay, unless the node was never ready.
func (n *Node) delayShutdown(ctx context.Context) {
	delay := n.cfg.Limits.ShutdownDelay
	if delay <= 0 || !n.router.View().Joined {
		return
	}
	n.log.Info().Dur("delay_ms", delay).Msg("not ready; still serving until the shutdown delay expires")
	ctx, cancel := context.WithTimeout(ctx, delay)
	defer cancel()
	deadline.AwaitAll(ctx, n.ctx.Done())
}

const (
	// partingShare is the part of the drain time, one tenth at its end, in which peers are told to
	// send no new calls. It begins even if handlers that already run take longer.
	partingShare = 10
	// leaveTimeout bounds how long the announcement that this node leaves may take, after
	// everything else has ended.
	leaveTimeout = time.Second
)

// leave performs the graceful part of a stop that other nodes notice. It returns a channel that is
// closed when the handlers that ran at its beginning have returned, which may be later. The
// error says which state was not handed off.
func (n *Node) leave(ctx context.Context, cluster *gossip.Cluster) (handlers <-chan struct{}, err error) {
	n.log.Info().Msg("leaving")
	if err := cluster.SetState(membership.StateDraining); err != nil {
		n.log.Warn().Err(err).Msg("could not announce that this node drains")
	} else {
		n.waitForgotten(ctx)
	}
	early, cancel := deadline.Shorten(ctx, partingShare)
	defer cancel()
	handlers = n.server.DrainHandlers()
	drained := n.runDrains(ctx)
	if err = n.handoffs.Drain(ctx); err != nil {
		err = fmt.Errorf("%w: %w", ErrStateLeft, err)
	}
	deadline.AwaitAll(early, handlers, drained)
	n.waitHooks(early)            // they learn that this node lost everything
	n.server.Gateway.Drain(early) // first: its calls are calls of this process
	calls, late := n.caller.Close(), n.server.CloseHandlers()
	n.router.Endpoint.Drain(ctx)
	n.waitHooks(ctx)
	n.server.Gateway.Drain(ctx)
	deadline.AwaitAll(ctx, handlers, drained, late, calls)
	if ctx.Err() != nil {
		n.log.Warn().Dur("drain_timeout_ms", n.cfg.Limits.DrainTimeout).Msg("ending calls and streams that have not finished")
	}
	word, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveTimeout)
	defer cancel()
	defer context.AfterFunc(n.ctx, cancel)()
	if err := cluster.Leave(word); err != nil {
		n.log.Warn().Err(err).Msg("left without word")
	}
	n.server.Gateway.DrainApps(ctx) // last, because handlers may have needed them
	return handlers, err
}

// aside runs f, which makes calls. It returns when f has returned or ctx ends, because client
// interceptors of the program may ignore ctx. shut waits a moment longer for f.
func (n *Node) aside(ctx context.Context, f func()) {
	over := make(chan struct{})
	n.life.callbacks.Go(func() {
		defer close(over)
		f()
	})
	deadline.AwaitAll(ctx, over)
}

// Close ends the node at once, as a crash would: the others are not told. It cuts short a Stop that
// is in progress.
func (n *Node) Close() {
	if first, _ := n.beginStop(); !first {
		n.cancel()
		<-n.life.stopped
		return
	}
	patience, cancel := context.WithTimeout(context.Background(), n.cfg.Limits.DrainTimeout)
	defer cancel()
	n.shut(patience)
}

// handlerGrace is how long shut waits for handlers, whose contexts it has ended, and for other code
// of the program.
const handlerGrace = time.Second

// shut closes everything and waits for every goroutine, except those in code of the program that
// ignores its context: handlers, interceptors and hooks. The given channels are closed when further
// handlers have returned. The program's Memory may take until the end of patience, but at least as
// long as handlers.
func (n *Node) shut(patience context.Context, handlers ...<-chan struct{}) {
	n.cancel()
	n.life.opening.Lock()
	defer n.life.opening.Unlock()
	n.life.mu.Lock()
	n.life.hooks = nil // and no hook or handoff starts after this
	n.life.mu.Unlock()
	n.caller.Close()
	handlers = append(handlers, n.server.CloseHandlers())
	if cluster := n.router.Cluster(); cluster != nil {
		cluster.Stop()
	}
	grace, cancel := context.WithTimeout(context.Background(), handlerGrace)
	defer cancel()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var all sync.WaitGroup
		all.Go(n.router.Endpoint.Close)
		all.Go(n.server.Gateway.Close)
		all.Go(n.closePort)
		all.Go(func() { deadline.AwaitAll(context.Background(), handlers...) })
		all.Go(n.life.callbacks.Wait)
		all.Wait()
	}()
	select {
	case <-ended:
	case <-grace.Done():
		n.log.Warn().Msg("stopped while handlers still run that do not heed their context")
	}
	n.server.Close()
	n.awaitTasks(patience, grace)
	close(n.life.stopped)
	n.log.Info().Msg("stopped")
}

func (n *Node) closePort() {
	if port := n.port.Load(); port != nil {
		if err := port.Close(); err != nil {
			n.log.Warn().Err(err).Msg("closing the port")
		}
	}
}

// awaitTasks waits for this node's own goroutines. Only one of them can take long: the one that
// calls the program's Memory, which may wait for a disk.
func (n *Node) awaitTasks(patience, grace context.Context) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		n.router.Wait()
		n.life.tasks.Wait()
	}()
	deadline.AwaitAll(patience, done)
	deadline.AwaitAll(grace, done)
	select {
	case <-done:
	case <-time.After(handlerGrace / 4): // the others end at once
		n.log.Error().Msg("stopped while the peers of this node are still being remembered")
	}
}

const (
	forgetPoll    = 20 * time.Millisecond
	forgetPing    = 500 * time.Millisecond
	forgetTimeout = 3 * time.Second
)

// waitForgotten waits until every other member has the same table as this node, whose table no
// longer contains this node. After that no call is routed to it.
func (n *Node) waitForgotten(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, forgetTimeout)
	defer cancel()
	out := func(v *routing.View) bool { return !v.Table.Has(n.cfg.Name) }
	if n.router.WaitView(ctx, out) != nil {
		return
	}
	for !n.othersAgree(ctx) {
		select {
		case <-time.After(forgetPoll):
		case <-ctx.Done():
			n.log.Warn().Msg("some members may still route to this node")
			return
		}
	}
}

// othersAgree reports whether every other member has this node's table, as far as is known at the
// end of ctx.
func (n *Node) othersAgree(ctx context.Context) bool {
	agreed := make(chan bool, 1)
	n.aside(ctx, func() { agreed <- n.askFingerprints(ctx) })
	select {
	case yes := <-agreed:
		return yes
	default:
		return false
	}
}

// askFingerprints reports whether every other member has the fingerprint of this node's table.
func (n *Node) askFingerprints(ctx context.Context) bool {
	results, err := admin.Ping.Gather(ctx, n, &admin.PingRequest{}, rpc.Timeout(forgetPing))
	if err != nil {
		return false
	}
	mine := n.Table().Fingerprint().String()
	for _, r := range results {
		// Do not wait for members that cannot be reached, only for slow ones. A joining node does
		// not route by a table yet.
		if errors.Is(r.Err, rpc.DeadlineExceeded) || r.Err == nil && r.Reply.Ready && r.Reply.Fingerprint != mine {
			return false
		}
	}
	return true
}
