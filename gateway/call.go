package gateway

import (
	"context"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// call makes a call for a client.
func (g *Gateway) call(w http.ResponseWriter, r *http.Request, q url.Values) error {
	a, err := read(r, q)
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
	spec, err := a.spec(r.PathValue("method"), false)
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
	if a.durable {
		return g.enqueue(w, r, a, out, rpc.DurableCall{Method: spec.Name(), Body: req})
	}
	call := a.call(r, spec)
	call.Req = &req
	if err := g.node.Invoke(r.Context(), call); err != nil {
		g.describe(w.Header(), call)
		return &callError{rpc.AsError(err)}
	}
	g.describe(w.Header(), call)
	reply, _ := call.Reply.(*[]byte)
	if reply == nil { // an interceptor has answered without one
		reply = new([]byte)
	}
	writeReply(w, out, *reply)
	return nil
}

// call returns the call that the client asks for, still without a request.
func (a *asked) call(r *http.Request, spec *rpc.Spec) *rpc.Call {
	who := identityOf(r)
	return &rpc.Call{
		Spec: spec, Dest: a.dest, Metadata: a.metadata, Timeout: a.timeout, OwnerOnly: a.ownerOnly, For: &who,
	}
}

// describe says in headers who answered, and by which table the call was routed.
func (g *Gateway) describe(h http.Header, call *rpc.Call) {
	if call.Peer != "" {
		h.Set("Mesh-Node", call.Peer)
	}
	if call.Dest.Kind == rpc.ToKey {
		table := g.node.TableOfID(call.Spec.Internal.ServiceID)
		h.Set("Mesh-Partition", strconv.FormatUint(uint64(table.Partition(call.Dest.Key)), 10))
		h.Set("Mesh-Fingerprint", table.Fingerprint().String())
	}
}

// writeReply answers a request with the reply of its call.
func writeReply(w http.ResponseWriter, out format, reply []byte) {
	body, raw := out.decode(reply)
	if raw {
		w.Header().Set("Mesh-Encoding", "base64")
	}
	w.Header().Set("Content-Type", out.mediaType())
	writeBody(w, http.StatusOK, body)
}

// enqueue hands a call to the node's queue of durable calls, and waits for its end as long as the
// client does. A client that does not want to wait says "Prefer: respond-async".
func (g *Gateway) enqueue(w http.ResponseWriter, r *http.Request, a *asked, out format, call rpc.DurableCall) error {
	if g.cfg.Queue == nil {
		return &refusal{status: http.StatusNotImplemented, text: "this node keeps no durable calls: it has no directory for them (meshnode run --data-dir)"}
	}
	who := identityOf(r)
	if err := requireRole(who, rpc.RoleCall, "a durable call"); err != nil { // as for outbox.Enqueue
		return err
	}
	call.ID, call.Key, call.Metadata, call.For = a.id, a.dest.Key, a.metadata, &who
	if a.delay > 0 {
		call.NotBefore = time.Now().Add(a.delay)
	}
	id, err := g.cfg.Queue.Add(r.Context(), call)
	if err != nil {
		return &callError{rpc.AsError(err)}
	}
	w.Header().Set("Mesh-Durable", id)
	if a.delay > 0 || strings.Contains(r.Header.Get("Prefer"), "respond-async") {
		return accepted(w, id)
	}
	patience := a.timeout
	if patience == 0 {
		patience = node.DefaultCallTimeout
	}
	ctx, cancel := context.WithTimeout(r.Context(), patience)
	defer cancel()
	end, err := g.cfg.Queue.Await(ctx, id)
	switch {
	case err != nil && ctx.Err() != nil:
		return accepted(w, id)
	case err != nil:
		return &callError{rpc.AsError(err)}
	case end.Err != nil:
		return &callError{rpc.AsError(end.Err)}
	}
	writeReply(w, out, end.Reply)
	return nil
}

// accepted says that a durable call will be made, whatever happens.
func accepted(w http.ResponseWriter, id string) error {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Location", "/v1/outbox?id="+url.QueryEscape(id))
	writeBody(w, http.StatusAccepted, marshal(outboxID{id}))
	return nil
}

// beat is how often a quiet stream of events says that it is alive.
const beat = 15 * time.Second
