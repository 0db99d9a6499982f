package gateway

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/queue"
	"github.com/meshnode/meshnode/rpc"
)

// clientCaller makes a node's calls on behalf of an HTTP client, whose role then applies.
type clientCaller struct {
	*node.Node
	client rpc.Identity
}

func (c *clientCaller) Invoke(ctx context.Context, call *rpc.Call) error {
	call.For = &c.client
	return c.Node.Invoke(ctx, call)
}

func (g *Gateway) queueFor(r *http.Request) *queue.Queue {
	return queue.New(g.callerFor(r))
}

// writeResult writes the result of a call. A nil reply becomes 204.
func writeResult(w http.ResponseWriter, reply any, err error) error {
	switch {
	case err != nil:
		return &callError{rpc.AsError(err)}
	case reply == nil:
		w.WriteHeader(http.StatusNoContent)
		return nil
	}
	return writeJSON(w, reply)
}

func (g *Gateway) queueStatus(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	status, err := g.queueFor(r).Status(r.Context())
	return writeResult(w, status, err)
}

func (g *Gateway) storeStatus(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	status, err := admin.StoreStatus.Call(r.Context(), g.callerFor(r), &struct{}{}, rpc.Peer(g.node.Name()))
	if errors.Is(err, rpc.Unimplemented) {
		err = rpc.Errorf(rpc.Unimplemented, "this node has no store")
	}
	return writeResult(w, status, err)
}

func filterOf(q url.Values) queue.Query {
	return queue.Query{State: queue.State(q.Get("state")), Service: q.Get("service"), Key: q.Get("key"), Method: q.Get("method")}
}

func (g *Gateway) listQueue(w http.ResponseWriter, r *http.Request, q url.Values) (err error) {
	query := filterOf(q)
	if q.Has("limit") {
		if query.Limit, err = strconv.Atoi(q.Get("limit")); err != nil || query.Limit < 1 {
			return badRequest("the query parameter limit: want a positive number")
		}
	}
	if q.Has("after") {
		if query.After, err = strconv.ParseUint(q.Get("after"), 10, 64); err != nil {
			return badRequest("the query parameter after: want the field next of the previous page")
		}
	}
	page, err := g.queueFor(r).List(r.Context(), query)
	return writeResult(w, page, err)
}

type shownCall struct {
	queue.Message
	Request any `json:"request,omitempty"`
	Reply   any `json:"reply,omitempty"`
}

const maxWait = time.Minute

func (g *Gateway) showCall(w http.ResponseWriter, r *http.Request, q url.Values) error {
	id, err := requiredID(q)
	if err != nil {
		return err
	}
	calls := g.queueFor(r)
	if q.Has("wait") {
		wait, err := time.ParseDuration(q.Get("wait"))
		if err != nil || wait <= 0 || wait > maxWait {
			return badRequest("the query parameter wait: want a positive duration of at most 1m, such as 30s")
		}
		ctx, cancel := context.WithTimeout(r.Context(), wait)
		defer cancel()
		_, _ = queuerpc.Await(ctx, g.callerFor(r), id) // Show reports the outcome, or the error
	}
	call, err := calls.Show(r.Context(), id)
	if err != nil {
		return writeResult(w, nil, err)
	}
	return writeJSON(w, shownCall{*call, jsonpack.Printable(call.Request), jsonpack.Printable(call.Reply)})
}

func requiredID(q url.Values) (string, error) {
	if q.Get("id") == "" {
		return "", badRequest("no message; add ?id=ID")
	}
	return q.Get("id"), nil
}

// updateCall returns the handler that applies a method of queue.Queue to the message with the id, or to all
// that match a filter. If needsForce is set, a filter only counts them without the parameter force.
func (g *Gateway) updateCall(update func(*queue.Queue, context.Context, string) error, needsForce bool) func(http.ResponseWriter, *http.Request, url.Values) error {
	return func(w http.ResponseWriter, r *http.Request, q url.Values) error {
		calls, filter := g.queueFor(r), filterOf(q)
		for name := range q {
			if q.Get(name) == "" { // an unset variable must not widen the filter
				return badRequest("the query parameter " + name + " is empty")
			}
		}
		if filter == (queue.Query{}) {
			id, err := requiredID(q)
			if err != nil {
				return err
			}
			return writeResult(w, nil, update(calls, r.Context(), id))
		} else if q.Has("id") {
			return badRequest("want either an id or a filter")
		}
		ids, err := calls.Select(r.Context(), filter)
		if err != nil || needsForce && q.Get("force") != "true" {
			return writeResult(w, map[string]int{"matched": len(ids), "changed": 0}, err)
		}
		n, err := queuerpc.UpdateAll(r.Context(), ids, func(ctx context.Context, id string) error { return update(calls, ctx, id) })
		return writeResult(w, map[string]int{"matched": len(ids), "changed": n}, err)
	}
}

func (g *Gateway) cancelCall(w http.ResponseWriter, r *http.Request, q url.Values) error {
	id, err := requiredID(q)
	if err != nil {
		return err
	}
	call, err := g.queueFor(r).Cancel(r.Context(), id)
	return writeResult(w, call, err)
}
