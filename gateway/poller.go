package gateway

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/observability/overview"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// pollers shares cluster polling among clients. Clients with the same identity use one poller, so
// many open consoles load the members no more than one does. A poller runs only while it has
// subscribers.
//
// Invariant: every poller in byIdentity has at least one subscriber.
type pollers struct {
	mu         sync.Mutex
	byIdentity map[rpc.Identity]*poller
}

// poller periodically takes a cluster snapshot on behalf of one identity.
type poller struct {
	subscribers int // guarded by pollers.mu
	cancel      context.CancelFunc
	done        chan struct{}

	mu   sync.Mutex
	last snapshot
	next chan struct{} // closed when last is replaced
}

type snapshot struct {
	mesh    *overview.Mesh // nil before the first poll, and if the poll failed
	summary []byte         // JSON of mesh without its events, encoded once for all subscribers
	err     error
}

func newSnapshot(m *overview.Mesh, err error) snapshot {
	if err != nil {
		return snapshot{err: err}
	}
	summary := *m
	summary.Events = nil
	return snapshot{mesh: m, summary: marshal(&summary)}
}

// subscribe returns the poller for an identity, starting it if needed. The caller must call
// unsubscribe.
func (s *pollers) subscribe(n *node.Node, who rpc.Identity) (p *poller, unsubscribe func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if p = s.byIdentity[who]; p == nil {
		ctx, cancel := context.WithCancel(context.Background())
		p = &poller{cancel: cancel, done: make(chan struct{}), next: make(chan struct{})}
		if s.byIdentity == nil {
			s.byIdentity = make(map[rpc.Identity]*poller)
		}
		s.byIdentity[who] = p
		go p.run(ctx, overview.New(overview.Config{Caller: n, Node: n.Name(), Options: []rpc.CallOption{rpc.OnBehalf(who)}}))
	}
	p.subscribers++
	return p, func() { s.unsubscribe(who, p) }
}

// unsubscribe removes a subscriber. If it was the last, it stops the poller and waits for it.
func (s *pollers) unsubscribe(who rpc.Identity, p *poller) {
	s.mu.Lock()
	p.subscribers--
	last := p.subscribers == 0
	if last {
		delete(s.byIdentity, who)
	}
	s.mu.Unlock()
	if last {
		p.cancel()
		<-p.done
	}
}

func (p *poller) run(ctx context.Context, s *overview.Poller) {
	defer close(p.done)
	for {
		began := time.Now()
		mesh, err := s.Poll(ctx)
		wait := overview.Interval(0)
		if err == nil {
			wait = overview.Interval(len(mesh.Members))
		}
		next := newSnapshot(mesh, err)
		p.mu.Lock()
		p.last = next
		close(p.next)
		p.next = make(chan struct{})
		p.mu.Unlock()
		if !pause.For(ctx, time.Until(began.Add(wait))) {
			return
		}
	}
}

// latest returns the most recent snapshot and a channel that is closed when it is replaced.
func (p *poller) latest() (snapshot, <-chan struct{}) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.last, p.next
}

func (g *Gateway) mesh(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	return g.writeSnapshot(w, r, func(m *overview.Mesh) any { return m })
}

func (g *Gateway) rollouts(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	return g.writeSnapshot(w, r, func(m *overview.Mesh) any { return m.Rollouts })
}

// writeSnapshot responds with a part of one cluster snapshot. Rates need two polls, so it may block for one interval.
func (g *Gateway) writeSnapshot(w http.ResponseWriter, r *http.Request, part func(*overview.Mesh) any) error {
	p, unsubscribe := g.pollers.subscribe(g.node, identityOf(r))
	defer unsubscribe()
	for {
		now, next := p.latest()
		switch {
		case now.err != nil:
			return &callError{rpc.AsError(now.err)}
		case now.mesh != nil && !now.mesh.First:
			return writeJSON(w, part(now.mesh))
		}
		select {
		case <-next:
		case <-r.Context().Done():
			return &callError{rpc.AsError(r.Context().Err())}
		case <-g.ctx.Done():
			return &httpError{status: http.StatusServiceUnavailable, text: "this gateway stops"}
		}
	}
}

// meshEvents streams cluster snapshots. After each poll it sends a "mesh" event without the
// timeline, then an "events" event with any new or changed timeline entries. If the poll fails, it
// sends a "failed" event with a problem.
func (g *Gateway) meshEvents(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	release, err := g.acquireStream(r)
	if err != nil {
		return err
	}
	defer release()
	p, unsubscribe := g.pollers.subscribe(g.node, identityOf(r))
	defer unsubscribe()
	out := startStream(w, mediaEvents)
	if out.heartbeat() != nil { // flush the 200 without waiting for a poll
		return nil
	}
	for lastSeen := uint64(0); ; {
		now, next := p.latest()
		if err := now.send(out, &lastSeen); err != nil {
			return nil // the client disconnected
		}
		select {
		case <-next:
		case <-r.Context().Done():
			return nil
		case <-g.ctx.Done():
			return nil
		}
	}
}

// send writes the snapshot to out. lastSeen is the latest event version sent to this client; send
// advances it.
func (s snapshot) send(out *eventWriter, lastSeen *uint64) error {
	if s.err != nil {
		return out.send("failed", marshal(problemOf(http.Header{}, &callError{rpc.AsError(s.err)})))
	}
	if s.mesh == nil {
		return nil
	}
	events, newest := []overview.Event{}, *lastSeen
	for _, e := range s.mesh.Events {
		if e.Version > *lastSeen {
			events, newest = append(events, e), max(newest, e.Version)
		}
	}
	if out.send("mesh", s.summary) != nil || len(events) == 0 {
		return out.control.Flush()
	}
	*lastSeen = newest
	return out.send("events", marshal(events))
}
