package proxy

import (
	"context"
	"errors"
	"math"
	"net"
	"runtime/debug"
	"sync"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/socket"
)

// maxLanes bounds the connections with plain requests. At the limit, a new one takes the place of
// the one that has been idle for longest.
const maxLanes = 10_000

// lanes are the connections with plain requests.
//
// Invariant: run counts those in all. Once ending is set, none is added.
type lanes struct {
	ctx    context.Context // of their requests
	cancel context.CancelFunc
	// patience is how long requests may take that are under way at the end.
	patience time.Duration

	mu     sync.Mutex
	ending bool
	all    map[*lane]struct{}
	run    sync.WaitGroup
}

// Serve takes requests at l until ctx ends, and then waits for those under way, but not for long.
// rest serves what is not plain, at the listener that it is given, until ctx ends.
func (p *Proxy) Serve(ctx context.Context, l net.Listener, rest func(net.Listener) error) error {
	p.others = newHandoff(l.Addr())
	served := make(chan error, 1)
	go func() { served <- rest(p.others) }()
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	swept := make(chan struct{})
	sweeping, stop := context.WithCancel(context.Background())
	go func() {
		defer close(swept)
		p.sweep(sweeping)
	}()
	err := p.accept(ctx, l)
	if ctx.Err() != nil {
		err = nil
	} else {
		_ = p.others.Close()
	}
	p.lanes.end()
	err = errors.Join(err, <-served)
	stop()
	<-swept
	p.apps.reap(0)
	return err
}

func (p *Proxy) accept(ctx context.Context, l net.Listener) error {
	free := make(chan struct{}, maxLanes)
	for {
		select {
		case free <- struct{}{}:
		default:
			p.lanes.displace()
			select {
			case free <- struct{}{}:
			case <-ctx.Done():
				return nil
			}
		}
		conn, err := l.Accept()
		switch {
		case err == nil && p.short:
			p.lanes.start(p, conn, func() { <-free })
			continue
		case err == nil:
			p.others.give(conn)
		case errors.Is(err, net.ErrClosed):
			return err
		default: // such as too many open files
			time.Sleep(acceptPause)
		}
		<-free
	}
}

// acceptPause is how long the listener rests after an error that may pass.
const acceptPause = 50 * time.Millisecond

// start serves a connection, and calls over when it has ended or was handed over.
func (s *lanes) start(p *Proxy, conn net.Conn, over func()) {
	l := &lane{p: p, conn: conn, first: conn, ip: hostOf(conn.RemoteAddr().String()), buf: make([]byte, firstBuffer)}
	l.ctx, l.cancel = context.WithCancel(s.ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ending {
		_ = conn.Close()
		l.cancel()
		over()
		return
	}
	if s.all == nil {
		s.all = make(map[*lane]struct{})
	}
	s.all[l] = struct{}{}
	s.run.Go(func() {
		defer over()
		defer func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.all, l)
		}()
		defer p.guard(conn)
		l.run()
	})
}

// guard ends a connection whose request made the proxy panic. The others go on, as with net/http.
func (p *Proxy) guard(conn net.Conn) {
	if r := recover(); r != nil {
		p.cfg.Logger.Error().Interface("panic", r).Bytes("stack", debug.Stack()).Msg("a request could not be served")
		_ = conn.Close()
	}
}

// displace ends the connection that has been idle for longest, if any is idle.
func (s *lanes) displace() {
	s.mu.Lock()
	defer s.mu.Unlock()
	var oldest *lane
	at := int64(math.MaxInt64)
	for l := range s.all {
		if since := -l.since.Load(); since > 0 && since < at {
			oldest, at = l, since
		}
	}
	if oldest != nil {
		_ = oldest.first.SetReadDeadline(past)
	}
}

// sweepInterval is how often the proxy looks after its connections.
const sweepInterval = time.Second

// sweep closes idle connections to the program, and ends requests whose clients have gone, until
// ctx ends.
func (p *Proxy) sweep(ctx context.Context) {
	tick := time.NewTicker(sweepInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		p.apps.reap(appIdle)
		p.lanes.lookAtClients()
	}
}

// lookAtClients ends the requests that have taken long and whose clients have gone.
func (s *lanes) lookAtClients() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.all {
		since := l.since.Load()
		if since <= 0 || time.Since(time.Unix(0, since)) < sweepInterval || !l.looked.CompareAndSwap(false, true) {
			continue
		}
		go func() { // it waits if the request has just ended and the lane reads the next one
			defer l.looked.Store(false)
			if socket.Look(l.first) == socket.Gone {
				l.cancel()
			}
		}()
	}
}

// end ends all connections that wait for a request, and the others after their response.
func (s *lanes) end() {
	s.mu.Lock()
	s.ending = true
	for l := range s.all {
		l.quit.Store(true)
		_ = l.first.SetReadDeadline(past)
	}
	s.mu.Unlock()
	defer time.AfterFunc(s.patience, func() {
		s.cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		for l := range s.all {
			_ = l.first.Close()
		}
	}).Stop()
	s.run.Wait()
	s.cancel()
}
