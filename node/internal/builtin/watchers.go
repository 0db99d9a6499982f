package builtin

import (
	"context"
	"sync"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/node/internal/server"
	"github.com/meshnode/meshnode/rpc"
)

// watchers are the clients that follow the members. A node may have tens of thousands, so none has
// a goroutine while nothing changes.
//
// Invariant: each watcher is in all until its stream ends. While it is busy, one goroutine tells it
// what has changed, and that one alone uses or ends its stream.
type watchers struct {
	mu      sync.Mutex
	all     map[*watcher]struct{}
	waiting bool // a goroutine waits for the next change

	from, to *routing.View // of event, which is the latest that was made
	event    []byte
}

// watcher is one client. watchers.mu protects all fields but stream and end.
type watcher struct {
	stream rpc.RawStream
	end    func(error)
	told   *routing.View // what the client knows; nil: nothing yet
	busy   bool
	gone   bool // the stream has ended, or will when the watcher is no longer busy
}

// watch serves Watch.
func (n *service) watch(_ context.Context, stream any) (any, error) {
	goOn := server.Detached(func(ctx context.Context, end func(error)) {
		w := &watcher{stream: stream.(rpc.RawStream), end: end, busy: true}
		ws := &n.watchers
		ws.mu.Lock()
		if ws.all == nil {
			ws.all = make(map[*watcher]struct{})
		}
		ws.all[w] = struct{}{}
		if !ws.waiting {
			ws.waiting = true
			go n.wakeWatchers()
		}
		ws.mu.Unlock()
		context.AfterFunc(ctx, func() { n.leaveWatcher(w) })
		go n.tellWatcher(w)
	})
	return server.Detach(stream, goOn), nil
}

// wakeWatchers starts a goroutine for each idle watcher whenever something changes, until there are
// no watchers.
func (n *service) wakeWatchers() {
	for ws := &n.watchers; ; {
		v := n.Router.View()
		ws.mu.Lock()
		if len(ws.all) == 0 || n.ctx.Err() != nil {
			ws.waiting = false
			ws.mu.Unlock()
			return
		}
		for w := range ws.all {
			if !w.busy && w.told != v {
				w.busy = true
				go n.tellWatcher(w)
			}
		}
		ws.mu.Unlock()
		select {
		case <-v.Changed:
		case <-n.ctx.Done():
		}
	}
}

// leaveWatcher ends the stream of a watcher whose client has gone.
func (n *service) leaveWatcher(w *watcher) {
	n.watchers.mu.Lock()
	now := !w.busy && !w.gone
	w.gone = true
	if now {
		delete(n.watchers.all, w)
	}
	n.watchers.mu.Unlock()
	if now {
		w.end(nil)
	}
}

// tellWatcher tells a busy watcher everything that has changed.
func (n *service) tellWatcher(w *watcher) {
	for ws := &n.watchers; ; {
		v, over := n.Router.View(), n.Router.Stopping() // if it is over, the client asks another node
		var err error
		if v.Joined && v != w.told && !over {
			var event []byte
			if event, err = n.eventFor(w.told, v); event != nil {
				err = w.stream.Send(event)
			}
		}
		ws.mu.Lock()
		if v.Joined {
			w.told = v
		}
		if err != nil || over || w.gone {
			w.gone = true
			delete(ws.all, w)
			ws.mu.Unlock()
			w.end(err)
			return
		}
		if n.Router.View() == v {
			w.busy = false
			ws.mu.Unlock()
			return
		}
		ws.mu.Unlock()
	}
}

// eventFor returns the encoded event for a client that knows old, or nil if nothing has changed for
// it. Most watchers need the same one.
func (n *service) eventFor(old, v *routing.View) ([]byte, error) {
	ws := &n.watchers
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.to == v && ws.from == old {
		return ws.event, nil
	}
	e := n.Router.Changes(old, v)
	var event []byte
	if e.All || len(e.Changed)+len(e.Gone) > 0 {
		var err error
		if event, err = admin.Watch.Spec().Internal.Reply.Encode(nil, e, 0); err != nil {
			return nil, err
		}
	}
	ws.from, ws.to, ws.event = old, v, event
	return event, nil
}
