package gateway

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/overview"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// surveys looks at the whole mesh for those who want to see it. Clients with the same identity
// share one series of looks, so a hundred open consoles cost the members no more than one. Nobody
// looks while nobody wants to see.
//
// Invariant: by has the surveys with followers.
type surveys struct {
	mu sync.Mutex
	by map[rpc.Identity]*survey
}

// survey is a series of looks for clients of one identity.
type survey struct {
	followers int // under surveys.mu
	end       context.CancelFunc
	ended     chan struct{}

	mu   sync.Mutex
	last look
	next chan struct{} // closed when last is replaced
}

// look is the result of a look.
type look struct {
	mesh  *overview.Mesh // nil: there was none yet, or it failed
	plain []byte         // the mesh without events, as JSON, made once for all who read it
	err   error
}

func lookOf(m *overview.Mesh, err error) look {
	if err != nil {
		return look{err: err}
	}
	plain := *m
	plain.Events = nil
	return look{mesh: m, plain: marshal(&plain)}
}

// follow begins to follow the mesh on behalf of a client. The caller must call leave.
func (s *surveys) follow(n *node.Node, who rpc.Identity) (v *survey, leave func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if v = s.by[who]; v == nil {
		ctx, end := context.WithCancel(context.Background())
		v = &survey{end: end, ended: make(chan struct{}), next: make(chan struct{})}
		if s.by == nil {
			s.by = make(map[rpc.Identity]*survey)
		}
		s.by[who] = v
		go v.run(ctx, overview.New(overview.Config{Caller: n, Node: n.Name(), Options: []rpc.CallOption{rpc.OnBehalf(who)}}))
	}
	v.followers++
	return v, func() { s.leave(who, v) }
}

// leave ends a survey whose last follower goes.
func (s *surveys) leave(who rpc.Identity, v *survey) {
	s.mu.Lock()
	v.followers--
	last := v.followers == 0
	if last {
		delete(s.by, who)
	}
	s.mu.Unlock()
	if last {
		v.end()
		<-v.ended
	}
}

func (v *survey) run(ctx context.Context, s *overview.Survey) {
	defer close(v.ended)
	for {
		began := time.Now()
		mesh, err := s.Look(ctx)
		wait := overview.Interval(0)
		if err == nil {
			wait = overview.Interval(len(mesh.Members))
		}
		next := lookOf(mesh, err)
		v.mu.Lock()
		v.last = next
		close(v.next)
		v.next = make(chan struct{})
		v.mu.Unlock()
		select {
		case <-time.After(time.Until(began.Add(wait))):
		case <-ctx.Done():
			return
		}
	}
}

// latest returns the result of the last look, and a channel that is closed when there is another.
func (v *survey) latest() (look, <-chan struct{}) {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.last, v.next
}

// mesh answers with one look at the whole mesh. Rates need two looks, so it may take a second.
func (g *Gateway) mesh(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	v, leave := g.surveys.follow(g.node, identityOf(r))
	defer leave()
	for {
		now, next := v.latest()
		switch {
		case now.err != nil:
			return &callError{rpc.AsError(now.err)}
		case now.mesh != nil && !now.mesh.First:
			return writeJSON(w, now.mesh)
		}
		select {
		case <-next:
		case <-r.Context().Done():
			return &callError{rpc.AsError(r.Context().Err())}
		case <-g.ctx.Done():
			return &refusal{status: http.StatusServiceUnavailable, text: "this gateway stops"}
		}
	}
}

// meshEvents sends the mesh after each look: "mesh" has everything but the events, and "events"
// those that are new or have changed. "failed" has a problem if this node itself cannot look.
func (g *Gateway) meshEvents(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	if err := g.enterStream(); err != nil {
		return err
	}
	defer g.streams.Add(-1)
	v, leave := g.surveys.follow(g.node, identityOf(r))
	defer leave()
	out := startEvents(w)
	if out.beat() != nil { // the client learns at once that it may see the mesh
		return nil
	}
	for told := uint64(0); ; {
		now, next := v.latest()
		if err := now.send(out, &told); err != nil {
			return nil // the client is gone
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

// send sends a look. told is the version of the last event that the client knows.
func (l look) send(out *eventWriter, told *uint64) error {
	if l.err != nil {
		return out.send("failed", marshal(problemOf(http.Header{}, &callError{rpc.AsError(l.err)})))
	}
	if l.mesh == nil {
		return nil
	}
	events, newest := []overview.Event{}, *told
	for _, e := range l.mesh.Events {
		if e.Version > *told {
			events, newest = append(events, e), max(newest, e.Version)
		}
	}
	if out.send("mesh", l.plain) != nil || len(events) == 0 {
		return out.control.Flush()
	}
	*told = newest
	return out.send("events", marshal(events))
}
