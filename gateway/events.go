package gateway

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"
	"unicode"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// eventWriter sends server-sent events to one client.
type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

// startEvents begins a response of server-sent events.
func startEvents(w http.ResponseWriter) *eventWriter {
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // proxies such as nginx pass events on at once
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusOK)
	return &eventWriter{w: w, control: http.NewResponseController(w)}
}

// send sends one event. An empty name stands for a plain message. data is one line.
func (e *eventWriter) send(name string, data []byte) error {
	if name != "" {
		if _, err := fmt.Fprintf(e.w, "event: %s\n", name); err != nil {
			return err
		}
	}
	if id := eventID(name, data); id != "" {
		if _, err := fmt.Fprintf(e.w, "id: %s\n", id); err != nil {
			return err
		}
	}
	if _, err := fmt.Fprintf(e.w, "data: %s\n\n", data); err != nil {
		return err
	}
	return e.control.Flush()
}

// lastEventID is the header in which a browser that connects again returns the last id. Handlers
// find it in the metadata of their stream, in lower case.
const lastEventID = "Last-Event-ID"

// eventID returns the field id of a plain message that is an object, if it is a number or a line of
// text.
func eventID(name string, data []byte) string {
	if name != "" || !bytes.Contains(data, []byte(`"id":`)) {
		return ""
	}
	var message struct {
		ID any `json:"id"`
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	if decoder.Decode(&message) != nil {
		return ""
	}
	switch id := message.ID.(type) {
	case json.Number:
		return id.String()
	case string:
		if len(id) <= 256 && !strings.ContainsFunc(id, unicode.IsControl) { // else no header could return it
			return id
		}
	}
	return ""
}

// beat shows that the connection lives. Clients ignore it.
func (e *eventWriter) beat() error {
	if _, err := e.w.Write([]byte(":\n\n")); err != nil {
		return err
	}
	return e.control.Flush()
}

// What /v1/events sends, by the name of the event.
type (
	// stateEvent ("state") is the first event: what the node knows. Later events change it.
	stateEvent struct {
		Node        string        `json:"node"`
		Ready       bool          `json:"ready"`
		Why         string        `json:"why,omitempty"` // what it waits for, if not ready
		Fingerprint string        `json:"fingerprint"`
		Members     []memberEvent `json:"members"`
	}
	// memberEvent ("member") is a member that is new, says something else of itself, or is gone.
	memberEvent struct {
		Name string `json:"name"`
		Addr string `json:"addr"`
		// State is joining, serving, draining, standby or observer, and left or crashed for one
		// that is gone.
		State string `json:"state"`
		Was   string `json:"was,omitempty"` // the state before; empty: it is new
		Zone  string `json:"zone,omitempty"`
	}
	// readyEvent ("ready") says that the node has become ready, or is no longer.
	readyEvent struct {
		Ready bool   `json:"ready"`
		Why   string `json:"why,omitempty"`
	}
	// takeoverEvent ("takeover") counts calls since the last such event that were served by another
	// node than their owner, because that one is gone.
	takeoverEvent struct {
		Made   uint64 `json:"made"`   // by this node
		Served uint64 `json:"served"` // at this node
	}
)

// follower is what a client of /v1/events was told.
type follower struct {
	node    *node.Node
	out     *eventWriter
	members *membership.Snapshot
	ready   bool
	changed time.Time // of the last change of the table
	made    uint64
	served  uint64
}

// events sends what changes in the mesh, until the client goes away.
func (g *Gateway) events(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	if err := g.enterStream(); err != nil {
		return err
	}
	defer g.streams.Add(-1)
	f := &follower{node: g.node}
	changed := g.node.Changed()
	first := f.state()
	f.out = startEvents(w)
	err := f.out.send("state", marshal(first))
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for quiet := time.Duration(0); err == nil; {
		select {
		case <-changed:
			changed, quiet = g.node.Changed(), 0
			err = f.tell()
		case <-tick.C:
			if quiet += time.Second; quiet >= beat {
				quiet, err = 0, f.out.beat()
			}
			if err == nil {
				err = f.tellTakeovers()
			}
		case <-r.Context().Done():
			return nil
		case <-g.ctx.Done():
			return nil
		}
	}
	return nil // the client is gone
}

// enterStream counts a stream that begins, or refuses it.
func (g *Gateway) enterStream() error {
	if g.streams.Add(1) > int64(g.cfg.Limits.MaxStreams) {
		g.streams.Add(-1)
		return &refusal{status: http.StatusServiceUnavailable, after: time.Second, text: "this gateway has as many streams open as it may; try again"}
	}
	return nil
}

// state returns what the node knows now, and notes that the client is told.
func (f *follower) state() stateEvent {
	f.members = f.node.Members()
	s := stateEvent{Node: f.node.Name(), Fingerprint: f.node.Table().Fingerprint().String(), Members: []memberEvent{}}
	s.Ready, s.Why = f.node.Ready()
	f.ready = s.Ready
	for i := range f.members.Members {
		s.Members = append(s.Members, memberEventOf(nil, &f.members.Members[i]))
	}
	if history := f.node.Internal().History(); len(history) > 0 {
		f.changed = history[len(history)-1].At
	}
	f.made, f.served = f.takeovers()
	return s
}

// tell sends what has changed since the client was told last.
func (f *follower) tell() error {
	old, now := f.members, f.node.Members()
	f.members = now
	for _, e := range memberEvents(old.Members, now.Members) {
		if err := f.out.send("member", marshal(e)); err != nil {
			return err
		}
	}
	for _, c := range f.node.Internal().History() {
		if !c.At.After(f.changed) {
			continue
		}
		f.changed = c.At
		if err := f.out.send("ownership", marshal(c)); err != nil {
			return err
		}
	}
	ready, why := f.node.Ready()
	if ready == f.ready {
		return nil
	}
	f.ready = ready
	return f.out.send("ready", marshal(readyEvent{ready, why}))
}

// memberEvents compares two lists of members, both sorted by name.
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

// memberEventOf describes a member that was old and is now. Nil means that it was not there, or is
// gone.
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

// takeovers returns how many calls were served by another node than their owner.
func (f *follower) takeovers() (made, served uint64) {
	return f.node.Stats()["failovers"], f.node.Stats()["failovers_served"]
}

func (f *follower) tellTakeovers() error {
	made, served := f.takeovers()
	e := takeoverEvent{made - f.made, served - f.served}
	if e == (takeoverEvent{}) {
		return nil
	}
	f.made, f.served = made, served
	return f.out.send("takeover", marshal(e))
}
