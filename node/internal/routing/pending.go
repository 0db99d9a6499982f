package routing

import (
	"context"
	"errors"
	"net/netip"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

// pendingLifetime is how long the connection to a process waits for that process to become a member.
const pendingLifetime = time.Minute

// pendingPeers holds the handles of processes that are not members yet, such as a joining node and those that test its links.
// The member inherits the handle, so the test, the verification and the calls share one dial.
//
// Invariant: whoever takes a handle out of the map closes it, or gives it to a Peer.
type pendingPeers struct {
	mu      sync.Mutex
	handles map[pendingKey]*mux.Peer
}

type pendingKey struct{ name, addr string }

// take removes the handle for key, and returns it or nil. If only is not nil, it takes no other handle.
func (ps *pendingPeers) take(key pendingKey, only *mux.Peer) *mux.Peer {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	handle := ps.handles[key]
	if only != nil && handle != only {
		return nil
	}
	delete(ps.handles, key)
	return handle
}

func (ps *pendingPeers) close(key pendingKey, handle *mux.Peer) {
	if ps.take(key, handle) != nil {
		handle.Close()
	}
}

// Contact returns a direct connection to the named process at addr, which need not be a member. If the connection is
// not new, it has passed mux.Conn.Ping. The caller must not close it. The Boot of who is 0 if it is unknown.
func (ls *Links) Contact(ctx context.Context, who member.Identity, addr netip.AddrPort) (*mux.Conn, error) {
	key := pendingKey{who.Name, addr.String()}
	handle := ls.handleFor(key, who.Boot)
	if conn := handle.Current(); conn != nil {
		err := conn.Ping(ctx)
		if err == nil {
			return conn, nil
		}
		if ctx.Err() == context.DeadlineExceeded { // After a cut, a new connection works sooner than the retransmissions of this one.
			ls.pending.close(key, handle) // A member's connection has its own probes.
		}
		if ctx.Err() != nil {
			return nil, err
		}
	}
	conn, err := handle.Conn(ctx)
	if errors.Is(err, transport.ErrBackoff) {
		conn, err = handle.Redial(ctx)
	}
	if failed, ok := errors.AsType[*mux.CallError](err); ok {
		err = failed.Err
	}
	return conn, err
}

// handleFor returns the member's handle, unless its dial may have begun before the process started or the link healed.
// Otherwise it returns a pending one, which it creates if necessary.
func (ls *Links) handleFor(key pendingKey, boot uint64) *mux.Peer {
	ls.router.viewMu.Lock() // A new member inherits its pending handle before its view is published.
	defer ls.router.viewMu.Unlock()
	p := ls.router.View().Peers[key.name]
	if isMember := p != nil && p.Addr() == key.addr && (boot == 0 || boot == p.boot); isMember && !p.Path().DialFailed {
		return p.Peer
	}
	ps := &ls.pending
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if handle := ps.handles[key]; handle != nil {
		return handle
	}
	handle := ls.router.Endpoint.Peer(key.name, key.addr)
	ps.handles[key] = handle
	lifetime, cancel := context.WithTimeout(ls.ctx, pendingLifetime)
	context.AfterFunc(lifetime, func() {
		cancel()
		if ps.take(key, handle) != nil { // A test may still be using it.
			inFlight, cancel := context.WithTimeout(ls.ctx, retireTimeout)
			defer cancel()
			handle.Retire(inFlight)
		}
	})
	return handle
}

// firstHandle returns the first handle of a new member: its pending one, if that leads to the same process.
func (ls *Links) firstHandle(m *member.Info) *mux.Peer {
	key := pendingKey{m.Name, m.Addr.String()}
	if handle := ls.pending.take(key, nil); handle != nil {
		isStillDialing := handle.Path() == mux.Path{}
		if connectedTo(handle, m.Boot) || isStillDialing {
			return handle
		}
		handle.Close()
	}
	return ls.router.Endpoint.Peer(key.name, key.addr)
}
