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

	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
)

// heartbeatInterval is how often an idle /v1/events stream sends a heartbeat.
const heartbeatInterval = 15 * time.Second

type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

func startStream(w http.ResponseWriter, media string) *eventWriter {
	h := w.Header()
	h.Set("Content-Type", media)
	h.Set("Cache-Control", "no-store")
	h.Set("X-Accel-Buffering", "no") // disables buffering in proxies such as nginx
	h.Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(http.StatusOK)
	return &eventWriter{w: w, control: http.NewResponseController(w)}
}

// send writes and flushes one event. An empty name means the default type, "message". data must be
// a single line.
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
	return e.write("data: %s\n\n", data)
}

func (e *eventWriter) write(format string, args ...any) error {
	if _, err := fmt.Fprintf(e.w, format, args...); err != nil {
		return err
	}
	return e.control.Flush()
}

// lastEventID is the header in which a reconnecting browser sends the last event id it received.
// Stream handlers get it as metadata, under the lower-case name.
const lastEventID = "Last-Event-ID"

// eventID returns the "id" field of an unnamed event's JSON object, if that is a number or a string
// of at most 256 bytes without control characters. Otherwise it returns "".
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
		if len(id) <= 256 && !strings.ContainsFunc(id, unicode.IsControl) { // it must fit in Last-Event-ID
			return id
		}
	}
	return ""
}

// heartbeat writes a comment line, which clients ignore, to keep the connection alive.
func (e *eventWriter) heartbeat() error {
	return e.write(":\n\n")
}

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

// subscriber holds the state last sent to a client of /v1/events.
type subscriber struct {
	node    *node.Node
	out     *eventWriter
	members *membership.Snapshot
	ready   bool
	changed time.Time // time of the last routing table change sent
	made    uint64
	served  uint64
}

// events streams cluster changes until the client disconnects.
func (g *Gateway) events(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	release, err := g.acquireStream(r)
	if err != nil {
		return err
	}
	defer release()
	sub := &subscriber{node: g.node}
	changed := g.node.Changed()
	first := sub.state()
	sub.out = startStream(w, mediaEvents)
	err = sub.out.send("state", marshal(first))
	tick := time.Tick(time.Second)
	for idle := time.Duration(0); err == nil; {
		select {
		case <-changed:
			changed, idle = g.node.Changed(), 0
			err = sub.sendChanges()
		case <-tick:
			if idle += time.Second; idle >= heartbeatInterval {
				idle, err = 0, sub.out.heartbeat()
			}
			if err == nil {
				err = sub.sendTakeovers()
			}
		case <-r.Context().Done():
			return nil
		case <-g.ctx.Done():
			return nil
		}
	}
	return nil // the client disconnected
}

// state returns the initial snapshot and records it as sent.
func (sub *subscriber) state() stateEvent {
	sub.members = sub.node.Members()
	s := stateEvent{Node: sub.node.Name(), Fingerprint: sub.node.ClusterTable().Fingerprint().String(), Members: []memberEvent{}}
	s.Ready, s.Why = sub.node.Ready()
	sub.ready = s.Ready
	for i := range sub.members.Members {
		s.Members = append(s.Members, memberEventOf(nil, &sub.members.Members[i]))
	}
	if history := extension.Of(sub.node).History(); len(history) > 0 {
		sub.changed = history[len(history)-1].At
	}
	sub.made, sub.served = sub.takeovers()
	return s
}

// sendChanges sends the member, ownership and readiness changes since the last call.
func (sub *subscriber) sendChanges() error {
	old, now := sub.members, sub.node.Members()
	sub.members = now
	for _, e := range memberEvents(old.Members, now.Members) {
		if err := sub.out.send("member", marshal(e)); err != nil {
			return err
		}
	}
	for _, c := range extension.Of(sub.node).History() {
		if !c.At.After(sub.changed) {
			continue
		}
		sub.changed = c.At
		if err := sub.out.send("ownership", marshal(c)); err != nil {
			return err
		}
	}
	ready, why := sub.node.Ready()
	if ready == sub.ready {
		return nil
	}
	sub.ready = ready
	return sub.out.send("ready", marshal(readyEvent{ready, why}))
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

func (sub *subscriber) takeovers() (made, served uint64) {
	return sub.node.Stats()["failovers"], sub.node.Stats()["failovers_served"]
}

func (sub *subscriber) sendTakeovers() error {
	made, served := sub.takeovers()
	e := takeoverEvent{made - sub.made, served - sub.served}
	if e == (takeoverEvent{}) {
		return nil
	}
	sub.made, sub.served = made, served
	return sub.out.send("takeover", marshal(e))
}
