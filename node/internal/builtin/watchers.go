package builtin

import (
	"context"
	"sync"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/rpc"
)

// watchers tracks the clients that subscribe to membership changes. A node may have tens of
// thousands, so an idle watcher has no goroutine.
//
// Invariant: a watcher is in all until its stream closes. While it is busy, exactly one goroutine
// sends it updates, and only that goroutine may use or close its stream.
type watchers struct {
	mu     sync.Mutex
	all    map[*watcher]struct{}
	waking bool // the wakeWatchers goroutine is running

	from, to *routing.View // event is the cached, encoded difference between these views
	event    []byte
}

// watcher is one subscribed client. watchers.mu guards all fields except stream and end.
type watcher struct {
	stream   rpc.RawStream
	end      func(error)
	lastSent *routing.View // the last view sent to the client; nil before the first
	busy     bool
	closed   bool // the stream is closed, or will be once the watcher is no longer busy
}

// watch handles adminrpc.Watch.
func (s *service) watch(_ context.Context, stream any) (any, error) {
	resume := server.Detached(func(ctx context.Context, end func(error)) {
		w := &watcher{stream: stream.(rpc.RawStream), end: end, busy: true}
		ws := &s.watchers
		ws.mu.Lock()
		if ws.all == nil {
			ws.all = make(map[*watcher]struct{})
		}
		ws.all[w] = struct{}{}
		if !ws.waking {
			ws.waking = true
			go s.wakeWatchers()
		}
		ws.mu.Unlock()
		context.AfterFunc(ctx, func() { s.removeWatcher(w) })
		go s.sendUpdates(w)
	})
	return server.Detach(stream, resume), nil
}

// wakeWatchers starts a sendUpdates goroutine for each idle watcher whenever the view changes. It
// exits when no watchers remain or the node stops.
func (s *service) wakeWatchers() {
	for ws := &s.watchers; ; {
		v := s.Router.View()
		ws.mu.Lock()
		if len(ws.all) == 0 || s.ctx.Err() != nil {
			ws.waking = false
			ws.mu.Unlock()
			return
		}
		for w := range ws.all {
			if !w.busy && w.lastSent != v {
				w.busy = true
				go s.sendUpdates(w)
			}
		}
		ws.mu.Unlock()
		select {
		case <-v.Changed:
		case <-s.ctx.Done():
		}
	}
}

// removeWatcher closes the stream of a disconnected client. If the watcher is busy, sendUpdates
// closes it instead.
func (s *service) removeWatcher(w *watcher) {
	s.watchers.mu.Lock()
	closeNow := !w.busy && !w.closed
	w.closed = true
	if closeNow {
		delete(s.watchers.all, w)
	}
	s.watchers.mu.Unlock()
	if closeNow {
		w.end(nil)
	}
}

// sendUpdates sends events until a watcher is up to date, and then marks it idle. It closes the
// stream on an error, a disconnect, or if the node is stopping. The caller must have set w.busy.
func (s *service) sendUpdates(w *watcher) {
	for ws := &s.watchers; ; {
		v, stopping := s.Router.View(), s.Router.Stopping() // if stopping, the client reconnects to another node
		var err error
		if v.Joined && v != w.lastSent && !stopping {
			var event []byte
			if event, err = s.eventFor(w.lastSent, v); event != nil {
				err = w.stream.Send(event)
			}
		}
		ws.mu.Lock()
		if v.Joined {
			w.lastSent = v
		}
		if err != nil || stopping || w.closed {
			w.closed = true
			delete(ws.all, w)
			ws.mu.Unlock()
			w.end(err)
			return
		}
		if s.Router.View() == v {
			w.busy = false
			ws.mu.Unlock()
			return
		}
		ws.mu.Unlock()
	}
}

// eventFor returns the encoded changes from old to v, or nil if there are none. It caches the last
// event, because most watchers need the same one.
func (s *service) eventFor(old, v *routing.View) ([]byte, error) {
	ws := &s.watchers
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.to == v && ws.from == old {
		return ws.event, nil
	}
	e := v.Changes(s.Name, old)
	var event []byte
	if e.All || len(e.Changed)+len(e.Gone)+len(e.Records) > 0 {
		var err error
		if event, err = adminrpc.Watch.Spec().Reply().Encode(nil, e, 0); err != nil {
			return nil, err
		}
	}
	ws.from = old
	ws.to = v
	ws.event = event
	return event, nil
}
