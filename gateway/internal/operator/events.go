package operator

import (
	"net/http"
	"time"

	"github.com/meshnode/meshnode/gateway/internal/format"
	"github.com/meshnode/meshnode/gateway/internal/respond"
	"github.com/meshnode/meshnode/gateway/internal/route"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/membership"
)

// The payloads of /v1/events. The event name is in parentheses.
type (
	// stateEvent ("state") is the initial snapshot. Later events are changes to it.
	stateEvent struct {
		Node        string        `json:"node"`
		Ready       bool          `json:"ready"`
		Why         string        `json:"why,omitempty"` // why it is not ready
		Fingerprint string        `json:"fingerprint"`
		Members     []memberEvent `json:"members"`
	}
	// memberEvent ("member") reports that a member joined, changed or departed.
	memberEvent struct {
		Name string `json:"name"`
		Addr string `json:"addr"`
		// State is joining, serving, draining, standby or observer; for a departed member it is
		// left or crashed.
		State string `json:"state"`
		Was   string `json:"was,omitempty"` // previous state; empty for a new member
		Zone  string `json:"zone,omitempty"`
	}
	// readyEvent ("ready") reports a change of the node's readiness.
	readyEvent struct {
		Ready bool   `json:"ready"`
		Why   string `json:"why,omitempty"`
	}
	// takeoverEvent ("takeover") counts the calls, since the previous such event, that failed over
	// from an unreachable owner to another node.
	takeoverEvent struct {
		Made   uint64 `json:"made"`   // sent by this node
		Served uint64 `json:"served"` // served by this node
	}
)

// takeoverInterval is how often a stream reports takeovers.
const takeoverInterval = time.Second

// watchEvents streams cluster changes until the client disconnects.
func (a *api) watchEvents(w http.ResponseWriter, r *route.Request) error {
	release, err := a.Streams.ReserveHTTPStream(r.Who.Owner)
	if err != nil {
		return err
	}
	defer release()
	changed := a.Node.Changed()
	watcher := &eventWatcher{node: a.Node, history: a.History, out: respond.StartStream(w, respond.MediaEvents)}
	err = watcher.sendState()
	tick := time.Tick(takeoverInterval)
	var idle time.Duration
	for err == nil {
		select {
		case <-changed:
			changed = a.Node.Changed()
			idle = 0
			err = watcher.sendChanges()
		case <-tick:
			idle += takeoverInterval
			if idle >= respond.HeartbeatInterval {
				idle = 0
				err = watcher.out.Heartbeat()
			}
			if err == nil {
				err = watcher.sendTakeovers()
			}
		case <-r.Context().Done():
			return nil
		case <-a.Closing.Done():
			return nil
		}
	}
	return nil // the client disconnected
}

// eventWatcher is a client of /v1/events.
//
// Invariant: the fields after out are the state that it has been sent.
type eventWatcher struct {
	node    Node
	history func() []adminrpc.TableChange
	out     *respond.Stream

	members   *membership.Snapshot
	ready     bool
	changed   time.Time     // of the last change of a table
	takeovers takeoverEvent // in total
}

func (w *eventWatcher) send(name string, event any) error {
	return w.out.Event(name, format.Line(event))
}

// sendState sends the initial snapshot.
func (w *eventWatcher) sendState() error {
	w.members = w.node.Members()
	s := stateEvent{Node: w.node.Name(), Fingerprint: w.node.ClusterTable().Fingerprint().String(), Members: []memberEvent{}}
	s.Ready, s.Why = w.node.Ready()
	w.ready = s.Ready
	for i := range w.members.Members {
		s.Members = append(s.Members, memberEventOf(nil, &w.members.Members[i]))
	}
	if history := w.history(); len(history) > 0 {
		w.changed = history[len(history)-1].At
	}
	w.takeovers = w.totalTakeovers()
	return w.send("state", s)
}

// sendChanges sends the member, ownership and readiness changes since the last call.
func (w *eventWatcher) sendChanges() error {
	old := w.members
	w.members = w.node.Members()
	for _, e := range memberEvents(old.Members, w.members.Members) {
		if err := w.send("member", e); err != nil {
			return err
		}
	}
	for _, change := range w.history() {
		if !change.At.After(w.changed) {
			continue
		}
		w.changed = change.At
		if err := w.send("ownership", change); err != nil {
			return err
		}
	}
	ready, why := w.node.Ready()
	if ready == w.ready {
		return nil
	}
	w.ready = ready
	return w.send("ready", readyEvent{ready, why})
}

func (w *eventWatcher) totalTakeovers() takeoverEvent {
	counters := w.node.Stats()
	return takeoverEvent{Made: counters["failovers"], Served: counters["failovers_served"]}
}

func (w *eventWatcher) sendTakeovers() error {
	old := w.takeovers
	w.takeovers = w.totalTakeovers()
	if w.takeovers == old {
		return nil
	}
	return w.send("takeover", takeoverEvent{Made: w.takeovers.Made - old.Made, Served: w.takeovers.Served - old.Served})
}

// memberEvents returns the differences between two member lists, both sorted by name.
func memberEvents(old, now []membership.Member) (events []memberEvent) {
	for len(old) > 0 || len(now) > 0 {
		switch {
		case len(now) == 0 || len(old) > 0 && old[0].Name < now[0].Name:
			events = append(events, memberEventOf(&old[0], nil))
			old = old[1:]
		case len(old) == 0 || now[0].Name < old[0].Name:
			events = append(events, memberEventOf(nil, &now[0]))
			now = now[1:]
		default:
			if old[0].State != now[0].State || old[0].Addr != now[0].Addr || old[0].Boot != now[0].Boot {
				events = append(events, memberEventOf(&old[0], &now[0]))
			}
			old, now = old[1:], now[1:]
		}
	}
	return events
}

// memberEventOf describes a member's change. old is nil if it joined; now is nil if it departed,
// which is reported as left if it was draining and as crashed otherwise.
func memberEventOf(old, now *membership.Member) memberEvent {
	if now == nil {
		e := memberEvent{Name: old.Name, Addr: old.Addr.String(), Zone: old.Zone, Was: old.State.String(), State: "crashed"}
		if old.State == membership.StateDraining {
			e.State = "left"
		}
		return e
	}
	e := memberEvent{Name: now.Name, Addr: now.Addr.String(), Zone: now.Zone, State: now.State.String()}
	if old != nil {
		e.Was = old.State.String()
	}
	return e
}
