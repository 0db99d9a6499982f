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

// contactLifetime is how long the connection to a process waits for that process to become a member.
const contactLifetime = time.Minute

// contacts holds the handles of processes that are not members yet, such as a joining node and those that test its links.
// The member inherits the handle, so the test, the verification and the calls share one dial.
//
// Invariant: whoever takes a handle out of the map closes it, or gives it to a Peer.
type contacts struct {
	mu      sync.Mutex
	handles map[contactKey]*mux.Peer
}

type contactKey struct{ name, addr string }

// take removes the handle for key, and returns it or nil. If only is not nil, it takes no other handle.
func (cs *contacts) take(key contactKey, only *mux.Peer) *mux.Peer {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	handle := cs.handles[key]
	if only != nil && handle != only {
		return nil
	}
	delete(cs.handles, key)
	return handle
}

func (cs *contacts) close(key contactKey, handle *mux.Peer) {
	if cs.take(key, handle) != nil {
		handle.Close()
	}
}

// Contact returns a direct connection to the named process at addr, which need not be a member. The process has just
// answered on it. The caller must not close it. The Boot of who is 0 if it is unknown.
func (ls *Links) Contact(ctx context.Context, who member.Identity, addr netip.AddrPort) (*mux.Conn, error) {
	key := contactKey{who.Name, addr.String()}
	handle := ls.handleFor(key, who.Boot)
	if conn := handle.Current(); conn != nil {
		err := conn.Ping(ctx)
		if err == nil {
			return conn, nil
		}
		if ctx.Err() != nil { // After a cut, a new connection works sooner than the retransmissions of this one.
			ls.contacts.close(key, handle)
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
func (ls *Links) handleFor(key contactKey, boot uint64) *mux.Peer {
	ls.router.viewMu.Lock() // A new member inherits its contact before its view is published.
	defer ls.router.viewMu.Unlock()
	p := ls.router.View().Peers[key.name]
	if isMember := p != nil && p.Addr() == key.addr && (boot == 0 || boot == p.boot); isMember && !p.Path().DialFailed {
		return p.Peer
	}
	cs := &ls.contacts
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if handle := cs.handles[key]; handle != nil {
		return handle
	}
	handle := ls.router.Endpoint.Peer(key.name, key.addr)
	cs.handles[key] = handle
	lifetime, cancel := context.WithTimeout(ls.ctx, contactLifetime)
	context.AfterFunc(lifetime, func() {
		cancel()
		cs.close(key, handle)
	})
	return handle
}

// firstHandle returns the first handle of a new member: its contact, if that leads to the same process.
func (ls *Links) firstHandle(m *member.Info) *mux.Peer {
	key := contactKey{m.Name, m.Addr.String()}
	if handle := ls.contacts.take(key, nil); handle != nil {
		if path := handle.Path(); connectedTo(handle, m.Boot) || path == (mux.Path{}) {
			return handle
		}
		handle.Close()
	}
	return ls.router.Endpoint.Peer(key.name, key.addr)
}
