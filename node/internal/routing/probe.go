package routing

import (
	"context"
	"errors"
	"sync"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

const (
	// aliveTTL is how long a successful probe is cached, and the shortest timeout of HasExited.
	aliveTTL = 20 * time.Millisecond
	// deadTTL is how long a failed probe is cached, unless a frame arrives from the peer.
	deadTTL = 250 * time.Millisecond
	// busyTimeout is how much longer a probe waits for a peer whose other frames arrive. It is limited, because a
	// peer that can send but not receive must fail too.
	busyTimeout = 2 * time.Second
	// failoverRoundTrips is roughly what a failover costs: the timeouts of a call, a ping and a dial.
	failoverRoundTrips = 8
)

// probeResult is the outcome of one probe.
type probeResult uint8

const (
	notProbed probeResult = iota
	answered
	silent // it has neither answered nor sent anything else
	deaf   // it has sent frames, but no answer within busyTimeout; until it answers, its frames prove nothing
)

// probeState holds the latest probe of one peer process.
type probeState struct {
	mu       sync.Mutex
	inFlight chan struct{} // closed when the current probe completes; nil if there is none
	result   probeResult
	endedAt  time.Time
}

func (s *probeState) hasFailed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.result == silent || s.result == deaf
}

// extendForDistance returns how long a failure of p is remembered, if d suits a fast network. Otherwise the calls
// of a distant peer would spend most of their time on finding out again.
func (p *Peer) extendForDistance(d time.Duration) time.Duration {
	return d + failoverRoundTrips*p.LikelyLatency().RoundTrip
}

// probeIsFreshLocked reports whether the latest result is still valid.
func (p *Peer) probeIsFreshLocked() bool {
	s := &p.link.probe
	age := time.Since(s.endedAt)
	switch s.result {
	case answered:
		return age < aliveTTL
	case silent:
		return age < p.extendForDistance(deadTTL) && !p.HeardAfter(s.endedAt, p.boot)
	case deaf:
		return age < p.extendForDistance(deadTTL)
	}
	return false
}

// Probe reports whether p responds in time: within Config.ProbeTimeout, or as long as its measured latency requires.
// Results are cached briefly, and concurrent callers share one probe. It fails if ctx is done or the node stops
// before the result is known.
func (ls *Links) Probe(ctx context.Context, p *Peer) (alive bool, err error) {
	s := &p.link.probe
	s.mu.Lock()
	if p.probeIsFreshLocked() {
		defer s.mu.Unlock()
		return s.result == answered, nil
	}
	if s.inFlight == nil && !ls.startProbeLocked(p) {
		s.mu.Unlock()
		return false, context.Canceled
	}
	wait := s.inFlight
	s.mu.Unlock()
	select {
	case <-wait:
		return !s.hasFailed(), nil
	case <-ctx.Done():
		return false, ctx.Err()
	}
}

// startProbeLocked probes p on a new goroutine, because the result is shared and the caller's
// deadline may expire first. It returns false if the node is shutting down.
func (ls *Links) startProbeLocked(p *Peer) bool {
	if !ls.probes.Enter() {
		return false
	}
	s := &p.link.probe
	s.inFlight = make(chan struct{})
	attempt := &probe{links: ls, peer: p, began: time.Now(), wasDeaf: s.result == deaf}
	go func() {
		defer ls.probes.Leave()
		result := attempt.run()
		if result == answered && ls.cfg.OnAnswer != nil {
			ls.cfg.OnAnswer(p.Name())
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		s.result = result
		s.endedAt = time.Now()
		close(s.inFlight)
		s.inFlight = nil
	}()
	return true
}

// probe is one attempt to get an answer from a peer.
type probe struct {
	links   *Links
	peer    *Peer
	began   time.Time
	wasDeaf bool // the previous probe's result
}

func (pr *probe) run() probeResult {
	switch {
	case pr.ping():
		return answered
	case pr.wasDeaf || pr.showsLife() && time.Since(pr.began) >= busyTimeout:
		return deaf
	}
	return silent
}

func (pr *probe) showsLife() bool { return !pr.wasDeaf && pr.peer.HeardAfter(pr.began, pr.peer.boot) }

// ping reports whether the peer is alive. It asks on the open connection. If that is broken, or the only one that is
// silent, a new connection decides.
func (pr *probe) ping() bool {
	conn := pr.peer.Current()
	if conn == nil {
		return pr.dial()
	}
	if !pr.leadsToPeer(conn) {
		return false
	}
	heard := conn.LastActivity()
	conn.MeasureRoundTrip() // unlike the call, it still gives a sample if the answer is too late
	ctx, stop := pr.withTimeout(pr.peer.Latency().Reply, 0)
	defer stop()
	err := sendPing(ctx, conn)
	switch timedOut := ctx.Err() != nil; {
	case err == nil:
		return true
	case !timedOut:
		return rejectedByLivePeer(err) || pr.dial()
	case conn.LastActivity() != heard: // the answer is queued behind those of earlier calls
		return true
	}
	conn.MarkUnresponsive(heard)
	return pr.showsLife() && pr.dial()
}

// dial reports whether the peer completes a handshake, or revives the connection that was unresponsive.
func (pr *probe) dial() bool {
	ctx, stop := pr.withTimeout(pr.peer.Latency().Dial, busyTimeout)
	defer stop()
	conn, err := pr.peer.Probe(ctx)
	if err != nil && ctx.Err() == nil {
		return rejectedByLivePeer(err)
	}
	if err != nil {
		conn = pr.peer.Current()
	}
	return conn != nil && pr.leadsToPeer(conn)
}

// leadsToPeer returns false if the peer has restarted.
func (pr *probe) leadsToPeer(conn *mux.Conn) bool {
	pr.links.NoteConn(pr.peer, conn)
	return conn.Peer().Boot == pr.peer.boot
}

// withTimeout returns the context for one step of the probe, for which the network needs at most latency. The step
// may take grace longer if the peer shows signs of life.
func (pr *probe) withTimeout(latency, grace time.Duration) (context.Context, context.CancelFunc) {
	timeout := max(pr.links.cfg.ProbeTimeout, latency)
	ctx, cancel := context.WithCancel(pr.links.ctx)
	due := time.Now().Add(timeout)
	graceEnd := due.Add(grace)
	pr.links.router.Go(func() {
		defer cancel()
		for ; pause.For(ctx, time.Until(due)); due = time.Now().Add(timeout) {
			wokeLate := time.Since(due) > timeout/4 // so this process may not have read the answer yet
			peerIsBusy := time.Now().Before(graceEnd) && pr.showsLife()
			if !wokeLate && !peerIsBusy {
				return
			}
		}
	})
	return ctx, cancel
}

// rejectedByLivePeer reports whether err comes from a peer that is alive but overloaded or shutting
// down.
func rejectedByLivePeer(err error) bool {
	var call *mux.CallError // any other error is a local timeout or cancellation
	return errors.As(err, &call) && rpcwire.LossOf(err) == rpcwire.NotLost && !errors.Is(err, transport.ErrClosed)
}

func sendPing(ctx context.Context, conn *mux.Conn) error {
	reply, err := callWithoutRequest(ctx, conn, adminrpc.Ping.Name())
	if err == nil {
		reply.Release()
	}
	return err
}

func callWithoutRequest(ctx context.Context, conn *mux.Conn, method string) (*mux.Reply, error) {
	const emptyMap = 0x80
	due, _ := ctx.Deadline()
	return conn.Call(ctx, &mux.Request{Method: method, Deadline: due, Body: []byte{emptyMap}, Meta: rpcwire.NodeMeta()})
}

// HasExited reports whether a process counts as exited: it is no longer a member (even if wrongly
// declared dead), another process has its name, or its host refuses connections. A member that
// times out or is unreachable may still be running, so the result is false.
func (ls *Links) HasExited(ctx context.Context, name string, boot uint64) bool {
	now := ls.router.View().Peers[name]
	if now == nil || now.boot > boot { // boot ids increase with the start time
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, max(ls.cfg.ProbeTimeout, aliveTTL, now.LikelyLatency().Dial))
	defer cancel()
	conn, err := now.Probe(ctx)
	return provesExit(ctx, conn, err, boot)
}

// RedialProvesExit redials a partition's broken connection, and reports whether the result shows that the process has
// exited. Unlike with HasExited, concurrent calls share the dial.
func (p *Peer) RedialProvesExit(ctx context.Context, partition int64, boot uint64) bool {
	conn, err := p.ForPartition(partition).Conn(ctx)
	return !errors.Is(err, transport.ErrClosed) && provesExit(ctx, conn, err, boot)
}

func provesExit(ctx context.Context, conn *mux.Conn, err error, boot uint64) bool {
	switch {
	case err == nil:
		return conn.Peer().Boot != boot // gossip may not have seen the restart yet
	case ctx.Err() != nil, rpcwire.IsTimeout(err), rejectedByLivePeer(err):
		return false
	}
	return !errors.Is(err, syscall.EHOSTUNREACH) && !errors.Is(err, syscall.ENETUNREACH)
}
