package gateway

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"github.com/meshnode/meshnode/rpc"
)

// Outbox methods for listing calls and resolving dead letters. See also outboxStatus.
var (
	outboxList   = rpc.NewMethod[outboxFilter, outboxCalls]("outbox.List", rpc.Idempotent())
	outboxDecide = rpc.NewMethod[outboxDecision, any]("outbox.Decide")
)

type (
	outboxFilter struct {
		State string `json:"state"`
		Limit int    `json:"limit"`
	}
	outboxCalls struct {
		Calls []any `json:"calls"`
	}
	outboxDecision struct {
		ID    string `json:"id"`
		Retry bool   `json:"retry"`
		Drop  bool   `json:"drop"`
	}

	// durableCalls is the response of /v1/outbox/calls.
	durableCalls struct {
		Nodes  []durableNode `json:"nodes"`  // members with an outbox
		Silent []memberError `json:"silent"` // members that did not respond
	}
	durableNode struct {
		Node   string `json:"node"`
		Status any    `json:"status"`
		Calls  []any  `json:"calls"` // oldest first
	}
)

const maxListed = 1000 // maximum number of durable calls listed per node

// listDurable lists the durable calls in a given state on all members.
func (g *Gateway) listDurable(w http.ResponseWriter, r *http.Request, q url.Values) error {
	filter := outboxFilter{State: "dead", Limit: 100}
	if q.Has("state") {
		filter.State = q.Get("state")
	}
	if states := []string{"pending", "later", "done", "dead"}; !slices.Contains(states, filter.State) {
		return badRequest(fmt.Sprintf("the query parameter state: want one of %v", states))
	}
	if text := q.Get("limit"); text != "" {
		n, err := strconv.Atoi(text)
		if err != nil || n < 1 || n > maxListed {
			return badRequest(fmt.Sprintf("the query parameter limit: want how many calls of each node to list, 1 to %d", maxListed))
		}
		filter.Limit = n
	}
	var lists []rpc.Result[outboxCalls]
	var failed error
	var listing sync.WaitGroup
	listing.Go(func() { lists, failed = callAll(g, r, outboxList, &filter) })
	states, err := callAll(g, r, outboxStatus, &struct{}{})
	listing.Wait()
	if err := cmp.Or(err, failed); err != nil {
		return err
	}
	all := durableCalls{Nodes: []durableNode{}, Silent: []memberError{}}
	for _, one := range states {
		at := slices.IndexFunc(lists, func(l rpc.Result[outboxCalls]) bool { return l.Peer == one.Peer })
		switch {
		case rpc.CodeOf(one.Err) == rpc.Unimplemented: // the member has no outbox
		case one.Err != nil:
			all.Silent = append(all.Silent, memberError{one.Peer, one.Err.Error()})
		case at < 0 || lists[at].Err != nil:
			all.Silent = append(all.Silent, memberError{one.Peer, "it did not list its calls"})
		default:
			all.Nodes = append(all.Nodes, durableNode{one.Peer, one.Reply, append([]any{}, lists[at].Reply.Calls...)})
		}
	}
	return writeJSON(w, all)
}

// retryCall makes a dead letter pending again.
func (g *Gateway) retryCall(w http.ResponseWriter, r *http.Request, q url.Values) error {
	return g.decide(w, r, q, outboxDecision{ID: q.Get("id"), Retry: true})
}

func (g *Gateway) dropCall(w http.ResponseWriter, r *http.Request, q url.Values) error {
	return g.decide(w, r, q, outboxDecision{ID: q.Get("id"), Drop: true})
}

func (g *Gateway) decide(w http.ResponseWriter, r *http.Request, q url.Values, decision outboxDecision) error {
	if decision.ID == "" {
		return badRequest("no call; add ?id=ID, and &node=NAME if another node keeps it")
	}
	at := g.node.Name()
	if q.Has("node") {
		at = q.Get("node")
	}
	if _, err := outboxDecide.Call(r.Context(), g.node, &decision, rpc.Peer(at), rpc.OnBehalf(identityOf(r))); err != nil {
		return &callError{rpc.AsError(err)}
	}
	w.WriteHeader(http.StatusNoContent)
	return nil
}

// Outbox methods, declared here so that the gateway does not link package outbox into binaries that
// use no durable calls.
var (
	outboxStatus = rpc.NewMethod[struct{}, any]("outbox.Status", rpc.Idempotent())
	outboxShow   = rpc.NewMethod[acceptedCall, any]("outbox.Show", rpc.Idempotent())
)

func (g *Gateway) outbox(w http.ResponseWriter, r *http.Request, q url.Values) error {
	var reply *any
	var err error
	if id := q.Get("id"); id != "" {
		reply, err = callLocal(g, r, outboxShow, &acceptedCall{id})
	} else {
		reply, err = callLocal(g, r, outboxStatus, &struct{}{})
	}
	if e, ok := err.(*callError); ok && e.err.Code == rpc.Unimplemented {
		return &httpError{status: http.StatusNotFound, text: "this node keeps no durable calls: it has no directory for them (meshnode run --data-dir)"}
	}
	if err != nil {
		return err
	}
	return writeJSON(w, reply)
}
