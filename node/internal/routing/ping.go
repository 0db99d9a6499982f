package routing

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/base/sockerr"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/internal/reach"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

// busyTimeout is how much longer a dial waits for a peer whose other frames arrive. It is limited, because a
// peer that can send but not receive must fail too.
const busyTimeout = 2 * time.Second

// pinger makes one attempt to get an answer from a peer.
type pinger struct {
	links       *Links
	peer        *Peer
	timeout     time.Duration // of each step, unless the peer's latency requires more
	began       time.Duration // a Router.Now
	wasSendOnly bool          // the previous probe's outcome
}

func (ls *Links) newPinger(p *Peer, timeout time.Duration) *pinger {
	wasSendOnly := p.link.reach.Load().Latest().Outcome == reach.SendOnly
	return &pinger{links: ls, peer: p, timeout: timeout, began: ls.router.Now(), wasSendOnly: wasSendOnly}
}

// probe tries all paths that calls use, but searches for no relay. The caller sets Probe.Ended.
func (pg *pinger) probe(ctx context.Context) reach.Probe {
	if conn := pg.peer.Current(); conn != nil {
		conn.MeasureRoundTrip() // Unlike the ping, it still gives a sample if the answer is too late.
	}
	found := pg.pingRelayed(ctx)
	if !found.HasAnswer() {
		found = pg.pingDirect(ctx)
	}
	if !found.HasAnswer() { // A call may have found a relay meanwhile.
		found = cmp.Or(pg.pingRelayed(ctx), found)
	}
	if found.Outcome == reach.Silent && (pg.wasSendOnly || pg.showsLife() && pg.elapsed() >= busyTimeout) {
		found.Outcome = reach.SendOnly
	}
	found.Began = pg.began
	return found
}

func (pg *pinger) elapsed() time.Duration { return pg.links.router.Now() - pg.began }

func (pg *pinger) showsLife() bool {
	return !pg.wasSendOnly && pg.elapsed() > pg.peer.Silence(pg.peer.boot)
}

// pingRelayed returns the zero Probe unless the peer answers on a relayed connection that calls use.
func (pg *pinger) pingRelayed(ctx context.Context) reach.Probe {
	const hops = 2
	conn := pg.peer.relayedConn()
	if conn == nil || pg.ping(ctx, conn, hops*pg.peer.LikelyLatency().Reply) != reach.Answered {
		return reach.Probe{}
	}
	return reach.Probe{Outcome: reach.AnsweredByRelay, Boot: conn.Peer().Boot}
}

// pingDirect asks on the open connection. It dials if there is none, if the connection breaks,
// or if the ping times out while frames from the peer arrive on other connections.
func (pg *pinger) pingDirect(ctx context.Context) reach.Probe {
	if conn := pg.peer.Current(); conn != nil {
		switch outcome := pg.ping(ctx, conn, pg.peer.Latency().Reply); {
		case outcome == reach.Answered:
			return pg.answerOn(conn)
		case outcome == reach.Silent && !pg.showsLife():
			return reach.Probe{Outcome: reach.Silent}
		}
	}
	found := pg.dial(ctx)
	if found.Outcome == reach.Dropped { // An exiting process may close its listener last.
		found = pg.dial(ctx)
	}
	return found
}

// ping returns Answered, Silent, or Dropped if the connection has broken. A silent connection gets no further calls.
func (pg *pinger) ping(ctx context.Context, conn *mux.Conn, latency time.Duration) reach.Outcome {
	heard := conn.LastActivity()
	step, stop := pg.withTimeout(ctx, latency, 0)
	defer stop()
	reply, err := callWithoutRequest(step, conn, adminrpc.Ping.Name())
	switch timedOut := step.Err() != nil; {
	case err == nil:
		reply.Release()
		return reach.Answered
	case !timedOut && rejectedByLivePeer(err):
		return reach.Answered
	case !timedOut:
		return reach.Dropped
	case conn.LastActivity() != heard: // The answer is queued behind those of earlier calls.
		return reach.Answered
	case ctx.Err() == nil:
		conn.MarkUnresponsive(heard)
	}
	return reach.Silent
}

// dial finds out whether the peer completes a handshake, or revives the connection that was unresponsive.
func (pg *pinger) dial(ctx context.Context) reach.Probe {
	ctx, stop := pg.withTimeout(ctx, pg.peer.Latency().Dial, busyTimeout)
	defer stop()
	conn, err := pg.peer.Redial(ctx)
	if err != nil && ctx.Err() == nil {
		return reach.Probe{Outcome: outcomeOfDial(err)}
	}
	if conn = cmp.Or(conn, pg.peer.Current()); conn == nil {
		return reach.Probe{Outcome: reach.Silent}
	}
	return pg.answerOn(conn)
}

func (pg *pinger) answerOn(conn *mux.Conn) reach.Probe {
	pg.links.NoteConn(pg.peer, conn)
	return reach.Probe{Outcome: reach.Answered, Boot: conn.Peer().Boot}
}

// outcomeOfDial classifies the error of a direct dial. An unknown error may be local, such as a lack of descriptors.
func outcomeOfDial(err error) reach.Outcome {
	switch {
	case sockerr.IsRefused(err), errors.Is(err, transport.ErrWrongPeer):
		return reach.Refused
	case rejectedByLivePeer(err):
		return reach.Answered
	case sockerr.IsDropped(err), errors.Is(err, transport.ErrClosed): // This node closes the handles of a removed member.
		return reach.Dropped
	}
	return reach.Silent
}

// withTimeout returns the context for one step, for which the network needs at most latency. The step
// may take grace longer if the peer shows signs of life.
func (pg *pinger) withTimeout(ctx context.Context, latency, grace time.Duration) (context.Context, context.CancelFunc) {
	timeout := max(pg.timeout, latency)
	ctx, cancel := context.WithCancel(ctx)
	due := time.Now().Add(timeout)
	graceEnd := due.Add(grace)
	go func() {
		defer cancel()
		for ; pause.Sleep(ctx, time.Until(due)); due = time.Now().Add(timeout) {
			wokeLate := time.Since(due) > timeout/4 // so this process may not have read the answer yet
			peerIsBusy := time.Now().Before(graceEnd) && pg.showsLife()
			if !wokeLate && !peerIsBusy {
				return
			}
		}
	}()
	return ctx, cancel
}

// rejectedByLivePeer reports whether err comes from a peer that is alive but overloaded or shutting
// down.
func rejectedByLivePeer(err error) bool {
	var call *mux.CallError // any other error is a local timeout or cancellation
	return errors.As(err, &call) && rpcwire.LossOf(err) == rpcwire.NotLost && !errors.Is(err, transport.ErrClosed)
}

// callWithoutRequest calls a method on a connection, as this node.
func callWithoutRequest(ctx context.Context, conn *mux.Conn, method string) (*mux.Reply, error) {
	const emptyMap = 0x80
	due, _ := ctx.Deadline()
	return conn.Call(ctx, &mux.Request{Method: method, Deadline: due, Body: []byte{emptyMap}, Meta: rpcwire.NodeMeta()})
}
