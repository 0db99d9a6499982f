package gateway

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

// subscriptionMessage is a notice on a socket. A server-sent event has Type and ID
// as its fields, and Data or the remaining members as its data.
type subscriptionMessage struct {
	Type      string          `json:"type,omitempty"`
	ID        string          `json:"id,omitempty"`
	Seq       uint64          `json:"seq"`
	Missed    uint64          `json:"missed,omitempty"`
	Data      json.RawMessage `json:"data,omitempty"`
	Transient bool            `json:"transient,omitempty"`

	Reset bool                       `json:"reset,omitempty"`
	Set   []entityrpc.PrintableEntry `json:"set,omitempty"`
	Left  []string                   `json:"left,omitempty"`
}

func newSubscriptionMessage(e *entityrpc.Event) subscriptionMessage {
	return subscriptionMessage{e.Type, e.ID(), e.Position.Seq, e.Missed, dataOf(e.Data), e.Transient, e.Reset, entityrpc.PrintablePresence(e.Set), e.Left}
}

func (g *Gateway) subscribe(w http.ResponseWriter, r *http.Request, q url.Values) error {
	if isWebSocket(r) {
		return badRequest("this path sends server-sent events; for a WebSocket, subscribe at " + connectPath)
	}
	release, err := g.acquireStream(r)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	events, failure, err := g.openSubscription(ctx, r, q)
	if err != nil {
		return err
	}
	e, open := <-events
	if !open {
		return &callError{rpc.AsError(cmp.Or(*failure, ctx.Err()))}
	}
	out := startStream(w, mediaEvents)
	beat := time.Tick(heartbeatInterval)
	for err = out.message(newSubscriptionMessage(e)); err == nil && open; {
		select {
		case e, open = <-events:
			if open {
				err = out.message(newSubscriptionMessage(e))
			}
		case <-beat:
			err = out.heartbeat()
		}
	}
	if err == nil && ctx.Err() == nil {
		out.end(*failure)
	}
	return nil
}

// openSubscription validates a request, and subscribes on behalf of its client until ctx is done.
// failure is valid once events is closed.
func (g *Gateway) openSubscription(ctx context.Context, r *http.Request, q url.Values) (events <-chan *entityrpc.Event, failure *error, err error) {
	methods, err := g.kindMethods(r)
	if err != nil {
		return nil, nil, err
	}
	after, err := entityrpc.ParseCursor(cmp.Or(r.Header.Get(lastEventID), q.Get("after")))
	if err != nil {
		return nil, nil, badRequest(rpc.AsError(err).Message)
	}
	key := r.PathValue("key")
	var presence *entityrpc.Presence
	if q.Has("presence") {
		value, err := jsonpack.FromJSON([]byte(q.Get("presence")))
		if err != nil {
			return nil, nil, badRequest("presence: want a JSON value, or null to observe")
		}
		presence = entityrpc.NewPresence(value)
	}
	out, failure := make(chan *entityrpc.Event), new(error)
	go dispatch.GuardTo(func() (any, error) {
		for e, err := range entityrpc.Subscribe(ctx, g.node, methods.Watch, key, after, presence, rpc.OnBehalf(identityOf(r))) {
			if err != nil {
				return nil, err
			}
			select {
			case out <- e:
			case <-ctx.Done():
			}
		}
		return nil, nil
	}, func(_ any, err error) {
		*failure = principalOf(r).redact(err)
		close(out)
	})
	return out, failure, nil
}

func (e *eventWriter) message(m subscriptionMessage) error {
	if m.Type == entityrpc.TypeEvent && m.Transient {
		return e.write("event: transient\nid: %s\ndata: %s\n\n", m.ID, m.Data)
	} else if m.Type == entityrpc.TypeEvent {
		return e.write("id: %s\ndata: %s\n\n", m.ID, m.Data)
	}
	return e.write("event: %s\nid: %s\ndata: %s\n", m.Type, m.ID, marshal(subscriptionMessage{Seq: m.Seq, Missed: m.Missed, Transient: m.Transient, Reset: m.Reset, Set: m.Set, Left: m.Left}))
}

func (e *eventWriter) end(err error) {
	if err != nil {
		_ = e.write("event: error\ndata: %s\n", marshal(problemOf(http.Header{}, &callError{rpc.AsError(err)})))
	}
}
