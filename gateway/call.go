package gateway

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// call handles POST /v1/call/{method}.
func (g *Gateway) call(w http.ResponseWriter, r *http.Request, q url.Values) error {
	params, err := parseParams(r, q)
	if err != nil {
		return err
	}
	in, err := requestFormat(r.Header)
	if err != nil {
		return err
	}
	out, err := replyFormat(r.Header, in)
	if err != nil {
		return err
	}
	spec, err := params.spec(r.PathValue("method"), false)
	if err != nil {
		return err
	}
	b, err := g.readBody(w, r)
	if err != nil {
		return err
	}
	defer b.release()
	req, err := in.encode(b.data)
	if err != nil {
		return err
	}
	if params.durable {
		return g.enqueue(w, r, params, out, rpc.DurableCall{Method: spec.Name(), Body: req})
	}
	call := params.newCall(r, spec)
	call.Req = &req
	if call.Internal.ID, err = idempotencyKey(r.Header); err != nil {
		return err
	}
	if err := g.node.Invoke(r.Context(), call); err != nil {
		g.setRouteHeaders(w.Header(), call)
		return &callError{rpc.AsError(err)}
	}
	g.setRouteHeaders(w.Header(), call)
	reply, _ := call.Reply.(*[]byte)
	if reply == nil { // an interceptor returned no reply
		reply = new([]byte)
	}
	writeReply(w, out, *reply)
	return nil
}

// newCall builds the call that the parameters describe. The caller sets its request.
func (params *callParams) newCall(r *http.Request, spec *rpc.Spec) *rpc.Call {
	who := identityOf(r)
	return &rpc.Call{
		Spec: spec, Dest: params.dest, Metadata: params.metadata, Timeout: params.timeout, OwnerOnly: params.ownerOnly, For: &who,
	}
}

// setRouteHeaders reports the serving node and, for a keyed call, the partition and the routing
// table's fingerprint.
func (g *Gateway) setRouteHeaders(h http.Header, call *rpc.Call) {
	if call.Peer != "" {
		h.Set("Mesh-Node", call.Peer)
	}
	if call.Dest.Kind == rpc.ToKey {
		table := g.node.Internal().TableOf(call.Spec.Internal.ServiceID)
		h.Set("Mesh-Partition", strconv.FormatUint(uint64(table.Partition(call.Dest.Key)), 10))
		h.Set("Mesh-Fingerprint", table.Fingerprint().String())
	}
}

func writeReply(w http.ResponseWriter, out format, reply []byte) {
	body, raw := out.decode(reply)
	if raw {
		w.Header().Set("Mesh-Encoding", "base64")
	}
	writeBody(w, http.StatusOK, out.mediaType(), body)
}

// enqueue adds a durable call to the queue and waits for its result. It responds with 202 instead
// if the timeout expires, the call is delayed, or the client sent "Prefer: respond-async".
func (g *Gateway) enqueue(w http.ResponseWriter, r *http.Request, params *callParams, out format, call rpc.DurableCall) error {
	calls, location := rpc.Queue(g.queueFor(r)), "/v1/queue/call?id="
	if g.cfg.Queue != nil {
		calls, location = g.cfg.Queue, "/v1/outbox?id="
	}
	who := identityOf(r)
	if err := requireRole(who, rpc.RoleCall, "a durable call"); err != nil {
		return err
	}
	call.ID, call.Key, call.Metadata, call.For = params.id, params.dest.Key, params.metadata, &who
	if params.delay > 0 {
		call.NotBefore = time.Now().Add(params.delay)
	}
	id, err := calls.Add(r.Context(), call)
	if err != nil {
		return &callError{rpc.AsError(err)}
	}
	w.Header().Set("Mesh-Durable", id)
	if params.delay > 0 || strings.Contains(r.Header.Get("Prefer"), "respond-async") {
		return writeAccepted(w, location, id)
	}
	ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(params.timeout, node.DefaultCallTimeout))
	defer cancel()
	result, err := calls.Await(ctx, id)
	switch {
	case err != nil && ctx.Err() != nil:
		return writeAccepted(w, location, id)
	case err != nil:
		return &callError{rpc.AsError(err)}
	case result.Err != nil:
		return &callError{rpc.AsError(result.Err)}
	}
	writeReply(w, out, result.Reply)
	return nil
}

type acceptedCall struct {
	ID string `json:"id"`
}

// writeAccepted responds with 202: the durable call is stored but has not completed.
func writeAccepted(w http.ResponseWriter, location, id string) error {
	w.Header().Set("Location", location+url.QueryEscape(id))
	writeBody(w, http.StatusAccepted, "application/json", marshal(acceptedCall{id}))
	return nil
}
