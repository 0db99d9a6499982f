package node

import (
	"context"
	"sync"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/rpc"
)

// leftOpen is what the handler of a stream returns to the node if the stream goes on without a
// goroutine. The node then calls it with the context of the stream, and with the function that ends
// the stream.
type leftOpen func(ctx context.Context, end func(error))

// watchers are the clients that follow the members. A node may have tens of thousands, so none has
// a goroutine while nothing changes.
//
// Invariant: each watcher is in all until its stream ends. While it is busy, one goroutine tells it
// what has changed, and that one alone uses or ends its stream.
type watchers struct {
	mu      sync.Mutex
	all     map[*watcher]struct{}
	waiting bool // a goroutine waits for the next change

	from, to *view // of event, which is the latest that was made
	event    []byte
}

// watcher is one client. watchers.mu protects all fields but stream and end.
type watcher struct {
	stream rpc.RawStream
	end    func(error)
	told   *view // what the client knows; nil: nothing yet
	busy   bool
	gone   bool // the stream has ended, or will when the watcher is no longer busy
}

// watch serves Watch.
func (r *routing) watch(_ context.Context, stream any) (any, error) {
	goOn := leftOpen(func(ctx context.Context, end func(error)) {
		w := &watcher{stream: stream.(rpc.RawStream), end: end, busy: true}
		ws := &r.watchers
		ws.mu.Lock()
		if ws.all == nil {
			ws.all = make(map[*watcher]struct{})
		}
		ws.all[w] = struct{}{}
		if !ws.waiting {
			ws.waiting = true
			go r.wakeWatchers()
		}
		ws.mu.Unlock()
		context.AfterFunc(ctx, func() { r.leaveWatcher(w) })
		go r.tellWatcher(w)
	})
	if s, own := stream.(*servedStream); own {
		s.goOn = goOn // interceptors may drop the reply, because streams have none
		return nil, nil
	}
	return goOn, nil
}

// wakeWatchers starts a goroutine for each idle watcher whenever something changes, until there are
// no watchers.
func (r *routing) wakeWatchers() {
	for ws := &r.watchers; ; {
		v := r.view.Load()
		ws.mu.Lock()
		if len(ws.all) == 0 || r.ctx.Err() != nil {
			ws.waiting = false
			ws.mu.Unlock()
			return
		}
		for w := range ws.all {
			if !w.busy && w.told != v {
				w.busy = true
				go r.tellWatcher(w)
			}
		}
		ws.mu.Unlock()
		select {
		case <-v.changed:
		case <-r.ctx.Done():
		}
	}
}

// leaveWatcher ends the stream of a watcher whose client has gone.
func (r *routing) leaveWatcher(w *watcher) {
	r.watchers.mu.Lock()
	now := !w.busy && !w.gone
	w.gone = true
	if now {
		delete(r.watchers.all, w)
	}
	r.watchers.mu.Unlock()
	if now {
		w.end(nil)
	}
}

// tellWatcher tells a busy watcher everything that has changed.
func (r *routing) tellWatcher(w *watcher) {
	for ws := &r.watchers; ; {
		v, over := r.view.Load(), r.life.isStopping() // if it is over, the client asks another node
		var err error
		if v.joined && v != w.told && !over {
			var event []byte
			if event, err = r.eventFor(w.told, v); event != nil {
				err = w.stream.Send(event)
			}
		}
		ws.mu.Lock()
		if v.joined {
			w.told = v
		}
		if err != nil || over || w.gone {
			w.gone = true
			delete(ws.all, w)
			ws.mu.Unlock()
			w.end(err)
			return
		}
		if r.view.Load() == v {
			w.busy = false
			ws.mu.Unlock()
			return
		}
		ws.mu.Unlock()
	}
}

// eventFor returns the encoded event for a client that knows old, or nil if nothing has changed for
// it. Most watchers need the same one.
func (r *routing) eventFor(old, v *view) ([]byte, error) {
	ws := &r.watchers
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.to == v && ws.from == old {
		return ws.event, nil
	}
	e := r.changesFor(old, v)
	var event []byte
	if e.All || len(e.Changed)+len(e.Gone) > 0 {
		var err error
		if event, err = Watch.Spec().Internal.Reply.Encode(nil, e, 0); err != nil {
			return nil, err
		}
	}
	ws.from, ws.to, ws.event = old, v, event
	return event, nil
}

// changesFor returns what has changed from one view to the next. If old is nil, that is everything.
func (r *routing) changesFor(old, v *view) *WatchEvent {
	e := &WatchEvent{
		Node: r.cfg.Name, All: old == nil, Partitions: v.table.Params().Partitions, Slack: v.table.Params().SlackPermille,
		Fingerprint: v.table.Fingerprint().String(),
	}
	var before []membership.Member
	if old != nil {
		before = r.membersFor(old)
	}
	eachChange(before, r.membersFor(v), func(was, now *membership.Member) {
		if now == nil {
			e.Gone = append(e.Gone, was.Name)
			return
		}
		e.Changed = append(e.Changed, WatchMember{
			Name: now.Name, Addr: now.Addr.String(), Zone: now.Zone, Weight: now.Weight, State: now.State.String(),
			Boot: now.Boot, Services: []byte(now.Services),
		})
	})
	return e
}

// membersFor returns the members of v as clients need them.
func (r *routing) membersFor(v *view) []membership.Member {
	list := make([]membership.Member, len(v.members.Members))
	for i, m := range v.members.Members {
		if m.State == membership.StateServing && !r.isProven(v, m.Name) {
			m.State = membership.StateJoining
		}
		list[i] = membership.Member{Name: m.Name, Addr: m.Addr, Zone: m.Zone, Weight: m.Weight, State: m.State, Boot: m.Boot, Services: m.Services}
	}
	return list
}
