package gateway

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/queuerpc"
	"github.com/meshnode/meshnode/internal/node/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

func (g *Gateway) call(w http.ResponseWriter, r *http.Request, q url.Values) error {
	params, err := parseParams(r, q)
	if err != nil {
		return err
	}
	in, err := requestFormat(r.Header)
	if err != nil {
		return err
	}
	streamed := streamedType(r.Header)
	out, err := replyFormat(r.Header, in)
	if err != nil && (streamed == "" || params.message) {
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
	key, err := idempotencyKey(r.Header)
	if err != nil {
		return err
	}
	if params.message {
		if key != nil && params.id == "" {
			params.id = key.ID.Token
		}
		return g.send(w, r, params, out, messages.Message{Method: spec.Name(), Body: req})
	}
	call, err := g.prepare(r.Context(), identityOf(r), params, spec, req, key)
	if err != nil {
		return err
	}
	if streamed != "" {
		return g.callStreamed(w, r, call, streamed)
	}
	err = g.invoke(r.Context(), call)
	if now := g.storeTime(call, params.callID); now != "" {
		w.Header().Set("Mesh-Store-Time", now)
	}
	if g.setRouteHeaders(w.Header(), call); err != nil {
		return &callError{rpc.AsError(err)}
	}
	writeReply(w, out, replyOf(call))
	return nil
}

// prepare builds the call of an HTTP request or of a socket. key is the idempotency key, or nil.
func (g *Gateway) prepare(ctx context.Context, who rpc.Identity, params *callParams, spec *rpc.Spec, req []byte, key *callid.Assigned) (*rpc.Call, error) {
	call := params.newCall(who, spec)
	call.Req = &req
	outbound.SetID(call, key)
	if params.fromHandler {
		call.SetMetadata(callid.FromHandlerKey, "")
	}
	return call, g.applyKind(ctx, params, call)
}

// invoke makes a call. A wait for a run's result ends when the gateway shuts down, or it would use up the drain timeout.
func (g *Gateway) invoke(ctx context.Context, call *rpc.Call) error {
	var kind *entityrpc.Kind
	if strings.HasSuffix(call.Spec.Name(), ".Result") {
		kind = catalogOf(g.node).KindOf(ctx, call.Spec.Name())
	}
	if kind == nil || !kind.Workflow {
		return g.node.Invoke(ctx, call)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(g.ctx, cancel)()
	err := g.node.Invoke(ctx, call)
	if err != nil && g.ctx.Err() != nil {
		return rpc.Errorf(rpc.DeadlineExceeded, "node %s is stopping; ask again", g.node.Name())
	}
	return err
}

// storeTime returns the store's time if a client's call id had to be replaced, or "". Without it, the retries of
// its next calls could not be deduplicated.
func (g *Gateway) storeTime(call *rpc.Call, sent callid.ID) string {
	if id := outbound.ID(call); id.Sent() && sent.Token != "" && !id.ID.Explicit() && !id.ID.Expires.Equal(sent.Expires) {
		now := id.ID.Expires.Add(-callid.Margin - cmp.Or(call.Timeout, extension.Of(g.node).Timeout))
		return strconv.FormatInt(now.Unix(), 10)
	}
	return ""
}

func replyOf(call *rpc.Call) []byte {
	if reply, _ := call.Reply.(*[]byte); reply != nil { // an interceptor may return none
		return *reply
	}
	return nil
}

// applyKind gives a keyed call the timeout that its entity's method declares, and the client's id.
func (g *Gateway) applyKind(ctx context.Context, params *callParams, call *rpc.Call) error {
	if call.Dest.Kind != rpc.ToKey {
		return nil
	}
	n := extension.Of(g.node)
	if params.timeout == 0 { // a joining node does not know the kind's timeout yet
		if err := n.AwaitRoutable(ctx, call.Spec.ServiceID(), n.Timeout); err != nil {
			return &callError{dispatch.MarkNotExecuted(rpc.AsError(err), true)}
		}
	}
	kind := catalogOf(g.node).KindOf(ctx, call.Spec.Name())
	if m, _ := kind.Find(call.Spec.Name()); call.Timeout == 0 {
		call.Timeout = m.Timeout
	} else if kind != nil && call.For.Role == rpc.RoleUser { // a slow reader of chunks holds the entity's turn until then
		call.Timeout = min(call.Timeout, cmp.Or(m.Timeout, n.Timeout))
	}
	id, timeout := params.callID, cmp.Or(call.Timeout, n.Timeout)
	switch {
	case id.Token == "" || outbound.ID(call) != nil:
	case params.retry: // the call must fail if the id cannot be used
		id.Retry = true
		outbound.SetID(call, &callid.Assigned{ID: id, Origin: callid.Chosen})
	case kind != nil && kind.Durable && params.timeout == 0 && expiresDuring(id, timeout):
		// The handler could not commit. Only the client can replace the id, because it repeats it in retries.
		return &httpError{status: http.StatusPreconditionRequired, text: fmt.Sprintf(
			"%s may run for %v, and the call id expires earlier; send a new id with a later expiry, or a timeout", call.Spec.Name(), timeout)}
	case kind == nil || kind.Durable: // an in-memory kind would only refuse it
		outbound.SetID(call, &callid.Assigned{ID: id, Origin: callid.Generated})
	}
	return nil
}

// expiresDuring reports whether id is valid now, but not after timeout. An id that has already
// expired comes from a client with a slow clock, and package dedup replaces it. No id has to last
// longer than an hour, which is what the SDKs add when asked.
func expiresDuring(id callid.ID, timeout time.Duration) bool {
	left := time.Until(id.Expires)
	return left > 0 && left < min(timeout, time.Hour)
}

// newCall builds the call that the parameters describe. The caller sets its request.
func (params *callParams) newCall(who rpc.Identity, spec *rpc.Spec) *rpc.Call {
	return &rpc.Call{
		Spec: spec, Dest: params.dest, Metadata: params.metadata, Timeout: params.timeout, OwnerOnly: params.ownerOnly, For: &who,
	}
}

// setRouteHeaders reports the serving node and, for a keyed call, the partition and the routing
// table's fingerprint.
func (g *Gateway) setRouteHeaders(h http.Header, call *rpc.Call) {
	if call.For != nil && call.For.Role == rpc.RoleUser {
		return
	}
	if call.Peer != "" {
		h.Set("Mesh-Node", call.Peer)
	}
	if call.Dest.Kind == rpc.ToKey {
		table := extension.Of(g.node).TableOf(call.Spec.ServiceID())
		setHeaders(h, "Mesh-Partition", strconv.FormatUint(uint64(table.Partition(call.Dest.Key)), 10), "Mesh-Fingerprint", table.Fingerprint().String())
	}
}

func writeReply(w http.ResponseWriter, out format, reply []byte) {
	if len(reply) == 0 {
		w.Header().Set("Mesh-Reply", "absent")
		if out != formatRaw {
			reply = wire.AppendNil(nil)
		}
	}
	body, raw := out.decode(reply)
	if raw {
		w.Header().Set("Mesh-Encoding", "base64")
	}
	writeBody(w, http.StatusOK, out.mediaType(), body)
}

// send stores a message and waits for its result. It responds with 202 instead
// if the timeout expires, the call is delayed, or the client sent "Prefer: respond-async".
func (g *Gateway) send(w http.ResponseWriter, r *http.Request, params *callParams, out format, m messages.Message) error {
	caller := g.callerFor(r)
	if who := identityOf(r); who.Role == rpc.RoleRead { // for a user, the policy decides
		return requireRole(who, rpc.RoleCall, "a message")
	}
	m.ID, m.Key, m.Metadata, m.Delay = params.id, params.dest.Key, params.metadata, params.delay
	id, err := queuerpc.Send(r.Context(), caller, m)
	if err != nil {
		return &callError{rpc.AsError(err)}
	}
	w.Header().Set("Mesh-Durable", id)
	if params.delay > 0 || strings.Contains(r.Header.Get("Prefer"), "respond-async") {
		return writeAccepted(w, id)
	}
	ctx, cancel := context.WithTimeout(r.Context(), cmp.Or(params.timeout, node.DefaultCallTimeout))
	defer cancel()
	reply, err := queuerpc.Await(ctx, caller, id)
	switch {
	case err != nil && ctx.Err() != nil:
		return writeAccepted(w, id)
	case err != nil:
		return &callError{rpc.AsError(err)}
	}
	writeReply(w, out, *reply)
	return nil
}

type acceptedCall struct {
	ID string `json:"id"`
}

// writeAccepted responds with 202: the message is stored but has not completed.
func writeAccepted(w http.ResponseWriter, id string) error {
	w.Header().Set("Location", "/v1/queue/call?id="+url.QueryEscape(id))
	writeBody(w, http.StatusAccepted, "application/json", marshal(acceptedCall{id}))
	return nil
}
