package gateway

import (
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/duration"
	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// parameter describes a call option that clients set in the query or in a header.
type parameter struct {
	name    string
	summary string
	// choices lists the allowed values. It is nil for free-form values.
	choices []string
}

// header returns the name of the parameter's header, in its canonical form.
func (p *parameter) header() string { return http.CanonicalHeaderKey("Mesh-" + p.name) }

// parameters lists the call parameters in documentation order.
func parameters() []parameter {
	policies := make([]string, 0, len(dispatch.Policies()))
	for _, p := range dispatch.Policies() {
		policies = append(policies, string(p))
	}
	flag := []string{"true", "false"}
	return []parameter{
		{name: "key", summary: "The call goes to the node that owns this key."},
		{name: "peer", summary: "The call goes to the node with this name."},
		{name: "any", summary: "The call goes to any node that serves the method. The value is the balancing policy; the default is round-robin.", choices: policies},
		{name: "timeout", summary: "The timeout of the call, such as 500ms or 2s. Defaults to the node's call timeout."},
		{name: "idempotent", summary: "The call may be executed twice: it is retried if its outcome is unknown.", choices: flag},
		{name: "hedge", summary: "Also send an idempotent call to another node if there is no reply after this delay. p95 uses the 95th percentile latency."},
		{name: "priority", summary: "The priority under overload: sheddable calls are rejected first, critical calls last.", choices: []string{"critical", "default", "sheddable"}},
		{name: "owner-only", summary: "Only the owner of the key may serve the call. Disables failover.", choices: flag},
		{name: "durable", summary: "Send the call as a message, which is stored and survives crashes. The value is its id, which deduplicates messages."},
		{name: "delay", summary: "Delay a message by this duration, such as 90s or 72h. The response does not wait for it."},
		{name: "call-id", summary: "EXPIRY:TOKEN, a Unix time in seconds and a random token. A durable entity applies one call with this id until it expires."},
		{name: "retry", summary: "An earlier attempt with this call-id had an unknown outcome. The call is refused unless it can be deduplicated.", choices: flag},
		{name: "from-handler", summary: "The running handler of an entity makes the call. It is refused if it is a message, or calls an entity's method.", choices: flag},
	}
}

func callParameters() []string {
	all := parameters()
	names := make([]string, len(all))
	for i := range all {
		names[i] = all[i].name
	}
	return names
}

const (
	headerPrefix = "Mesh-"
	metaPrefix   = "Mesh-Meta-"
)

type callParams struct {
	dest        rpc.Dest
	destNames   []string // names of the destination parameters that were set
	timeout     time.Duration
	hedge       time.Duration
	idempotent  bool
	ownerOnly   bool
	message     bool
	id          string
	delay       time.Duration // of a message
	priority    rpc.Priority
	callID      callid.ID
	retry       bool
	fromHandler bool
	metadata    map[string]string
}

func parseParams(r *http.Request, q url.Values) (*callParams, error) {
	c, _ := r.Context().Value(principalKey{}).(*principal)
	return paramsOf(r.Header, q, c != nil && c.isUser())
}

func paramsOf(h http.Header, q url.Values, user bool) (*callParams, error) {
	p := &callParams{}
	if user {
		if err := checkUserParameters(h, q); err != nil {
			return nil, err
		}
	}
	for name, values := range q {
		if name == "message" {
			continue
		}
		if err := p.set(name, values[0]); err != nil {
			return nil, badRequest(fmt.Sprintf("the query parameter %.64s: %v", name, err))
		}
	}
	for header, values := range h {
		if !strings.HasPrefix(header, headerPrefix) {
			continue
		}
		if err := p.setHeader(header, values, q); err != nil {
			return nil, badRequest(fmt.Sprintf("the header %.64s: %v", header, err))
		}
	}
	if !user {
		p.propagateTrace(h)
	}
	return p, p.check()
}

const idempotencyHeader = "Idempotency-Key"

// idempotencyKey returns the call id that a request's headers set, or nil.
func idempotencyKey(h http.Header) (*callid.Assigned, error) {
	switch values := h[idempotencyHeader]; {
	case len(values) == 0:
		return nil, nil
	case len(values) > 1 || values[0] == "" || len(values[0]) > callid.MaxLength:
		return nil, badRequest(fmt.Sprintf("the header %s: want one value of 1 to %d bytes", idempotencyHeader, callid.MaxLength))
	default:
		return callid.Key(values[0]), nil
	}
}

// maxTrace is the size in bytes of the longest trace header that is propagated.
const maxTrace = 8 << 10

// propagateTrace copies the W3C trace context headers into metadata of the same names, for package
// telemetry and for apps that do their own tracing.
func (p *callParams) propagateTrace(h http.Header) {
	for _, name := range [...]string{"Traceparent", "Tracestate", "Baggage"} {
		if values := h[name]; len(values) > 0 {
			if text := strings.Join(values, ","); len(text) <= maxTrace {
				_ = p.setMetadata(strings.ToLower(name), text) // cannot fail for these names
			}
		}
	}
}

// setHeader applies one Mesh-* header. It must not conflict with the query q.
func (p *callParams) setHeader(header string, values []string, q url.Values) error {
	if len(values) > 1 {
		return fmt.Errorf("it comes %d times; want it once", len(values))
	}
	value, err := url.PathUnescape(values[0]) // apps receive values encoded and may forward them as is
	if err != nil {
		return errors.New("its value is percent-encoded; write % as %25")
	}
	if key, ok := strings.CutPrefix(header, metaPrefix); ok {
		return p.setMetadata(strings.ToLower(key), value)
	}
	name := strings.ToLower(header[len(headerPrefix):])
	if given, twice := q[name]; twice && given[0] != value {
		return fmt.Errorf("the query has another value for %s", name)
	} else if twice {
		return nil
	}
	return p.set(name, value)
}

func (p *callParams) setMetadata(key, value string) error {
	if key == "" || strings.HasPrefix(key, "mesh-") {
		return errors.New("the metadata prefix mesh- is reserved")
	}
	if p.metadata == nil {
		p.metadata = make(map[string]string)
	}
	p.metadata[key] = value
	return nil
}

func (p *callParams) set(name, value string) (err error) {
	switch name {
	case "key":
		p.dest, p.destNames = rpc.Dest{Kind: rpc.ToKey, Key: value}, append(p.destNames, name)
	case "peer":
		if value == "" {
			return errors.New("want the name of a node; /v1/members lists them")
		}
		p.dest, p.destNames = rpc.Dest{Kind: rpc.ToPeer, Peer: value}, append(p.destNames, name)
	case "any":
		if value != "" && !slices.Contains(dispatch.Policies(), rpc.Balancer(value)) {
			return fmt.Errorf("want one of %v", dispatch.Policies())
		}
		p.dest, p.destNames = rpc.Dest{Kind: rpc.ToAny, Balancer: rpc.Balancer(value)}, append(p.destNames, name)
	case "timeout":
		p.timeout, err = parseDuration(value)
	case "hedge":
		if p.hedge = rpc.HedgeP95; value != "p95" {
			p.hedge, err = parseDuration(value)
		}
	case "idempotent":
		p.idempotent, err = parseFlag(value)
	case "owner-only":
		p.ownerOnly, err = parseFlag(value)
	case "priority":
		p.priority, err = parsePriority(value)
	case "durable":
		if p.message, p.id = true, value; len(value) > callid.MaxLength {
			return fmt.Errorf("an id of %d bytes; want at most %d", len(value), callid.MaxLength)
		}
		if value == "true" || value == "false" { // all such calls would share one id
			return errors.New("want the call's id, or no value to generate one")
		}
	case "call-id":
		if p.callID, err = callid.Parse("g" + value); err != nil {
			return fmt.Errorf("want a Unix time in seconds, a colon, and a token of 1 to %d bytes", callid.MaxLength)
		}
	case "retry":
		p.retry, err = parseFlag(value)
	case "from-handler":
		p.fromHandler, err = parseFlag(value)
	case "delay":
		if p.delay, err = duration.Parse(value); err != nil || p.delay <= 0 {
			return errors.New("want a time such as 90s or 72h")
		}
	default:
		return fmt.Errorf("unknown parameter; choose from %s, meta-*", strings.Join(callParameters(), ", "))
	}
	return err
}

// maxTimeout is the largest value of the timeout and hedge parameters.
const maxTimeout = time.Hour

func parseDuration(value string) (time.Duration, error) {
	d, err := duration.Parse(value)
	if err != nil || d <= 0 || d > maxTimeout {
		return 0, errors.New("want a time from 1ms to 1h, such as 500ms or 2s")
	}
	return d, nil
}

// parseFlag parses a boolean parameter. An empty value means true.
func parseFlag(value string) (bool, error) {
	if value == "" {
		return true, nil
	}
	is, err := strconv.ParseBool(value)
	if err != nil {
		return false, errors.New("want true or false")
	}
	return is, nil
}

func parsePriority(value string) (rpc.Priority, error) {
	for _, p := range []rpc.Priority{rpc.Critical, dispatch.NormalPriority, rpc.Sheddable} {
		if value == p.String() {
			return p, nil
		}
	}
	return 0, errors.New("want critical, default or sheddable")
}

// check requires exactly one destination and rejects conflicting parameters.
func (p *callParams) check() error {
	slices.Sort(p.destNames)
	switch {
	case len(p.destNames) == 0:
		return badRequest("no destination; add one of ?key=KEY, ?peer=NAME and ?any, or a header such as Mesh-Key")
	case len(p.destNames) > 1:
		return badRequest(strings.Join(p.destNames, " and ") + " are different destinations; give one")
	case len(p.dest.Key) > wire.MaxKey:
		return badRequest(fmt.Sprintf("a key of %d bytes; want at most %d", len(p.dest.Key), wire.MaxKey))
	case p.ownerOnly && p.dest.Kind != rpc.ToKey:
		return badRequest("owner-only is about the owner of a key; give a key")
	case p.hedge != 0 && !p.idempotent:
		return badRequest("hedge may have a call executed twice; add idempotent if that does no harm")
	case p.message && p.dest.Kind != rpc.ToKey:
		return badRequest("a message goes to the owner of a key; give a key")
	case p.callID.Token != "" && p.dest.Kind != rpc.ToKey:
		return badRequest("call-id identifies a call to an entity; give a key")
	case p.delay != 0 && !p.message:
		return badRequest("only a message can wait; add durable")
	case p.message && (p.hedge != 0 || p.ownerOnly || p.idempotent || p.priority != 0):
		return badRequest("a message is tried until it expires; idempotent, hedge, priority and owner-only are for other calls")
	case p.message && p.fromHandler:
		return &callError{dispatch.MarkNotExecuted(rpc.Errorf(rpc.FailedPrecondition, "this message would not be rolled back with its handler; use ctx.send, or pass the option independent"), true)}
	}
	return nil
}

// spec returns an untyped method spec with the options that the client set.
func (p *callParams) spec(method string, stream bool) (*rpc.Spec, error) {
	opts := []rpc.MethodOption{rpc.MethodPriority(p.priority)}
	if p.idempotent {
		opts = append(opts, rpc.Idempotent())
	}
	if p.hedge != 0 {
		opts = append(opts, rpc.MethodPolicy(rpc.CallPolicy{Hedge: p.hedge}))
	}
	untyped := dispatch.Untyped
	if stream {
		untyped = dispatch.UntypedStream
	}
	spec, err := untyped(method, opts...)
	if err != nil {
		return nil, badRequest(rpc.AsError(err).Message)
	}
	return spec, nil
}
