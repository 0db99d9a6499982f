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

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// parameter describes one property of a call. Clients set it in the query, or in a header.
type parameter struct {
	name string
	what string
	// choices are the possible values; nil: see what.
	choices []string
}

// header returns the name of the parameter's header, in its canonical form.
func (p *parameter) header() string { return http.CanonicalHeaderKey("Mesh-" + p.name) }

// parameters lists the parameters of a call, in the order of the documentation.
func parameters() []parameter {
	policies := make([]string, 0, len(dispatch.Policies()))
	for _, p := range dispatch.Policies() {
		policies = append(policies, string(p))
	}
	flag := []string{"true", "false"}
	return []parameter{
		{name: "key", what: "The call goes to the node that owns this key."},
		{name: "peer", what: "The call goes to the node with this name."},
		{name: "any", what: "The call goes to any node that serves the method. The value picks it; without one, they take turns.", choices: policies},
		{name: "timeout", what: "How long the call may take, such as 500ms or 2s. Without it, the node's default."},
		{name: "idempotent", what: "The call may be executed twice: it is sent again if its outcome is unknown.", choices: flag},
		{name: "hedge", what: "Send an idempotent call a second time, elsewhere, after this time without an answer; p95: after what 95 % of calls take."},
		{name: "priority", what: "What an overloaded node does with the call: critical ones are refused last, sheddable ones first.", choices: []string{"critical", "default", "sheddable"}},
		{name: "owner-only", what: "Only the owner of the key may serve the call. No other node takes over.", choices: flag},
		{name: "durable", what: "The call is on the disk of this node before the response says so, and is made whatever crashes. The value is its id; the same id is the same call."},
		{name: "delay", what: "Make a durable call only after this time, such as 90s or 72h. The response does not wait for it."},
	}
}

// callParameters returns the names of the parameters of a call.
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

// asked is what a client asks for its call.
type asked struct {
	dest       rpc.Dest
	where      []string // the names of the destinations given
	timeout    time.Duration
	hedge      time.Duration
	idempotent bool
	ownerOnly  bool
	durable    bool
	id         string
	delay      time.Duration // of a durable call
	priority   rpc.Priority
	metadata   rpc.Metadata
}

// read returns what a request asks for its call, in the query and in headers.
func read(r *http.Request, q url.Values) (*asked, error) {
	a := &asked{}
	for name, values := range q {
		if name == "message" || name == ticketParameter {
			continue
		}
		if err := a.set(name, values[0]); err != nil {
			return nil, badRequest(fmt.Sprintf("the query parameter %s: %v", name, err))
		}
	}
	for header, values := range r.Header {
		if !strings.HasPrefix(header, headerPrefix) {
			continue
		}
		if err := a.setHeader(header, values, q); err != nil {
			return nil, badRequest(fmt.Sprintf("the header %.64s: %v", header, err))
		}
	}
	a.passTrace(r.Header)
	return a, a.check()
}

// maxTrace is the longest header of a trace that is passed on, in bytes.
const maxTrace = 8 << 10

// passTrace passes on to which trace the client's request belongs, in the headers of the W3C. They
// become metadata of the same names, for package telemetry, and for programs that trace by
// themselves.
func (a *asked) passTrace(h http.Header) {
	for _, name := range [...]string{"Traceparent", "Tracestate", "Baggage"} {
		if values := h[name]; len(values) > 0 {
			if text := strings.Join(values, ","); len(text) <= maxTrace {
				_ = a.setMetadata(strings.ToLower(name), text) // no error: the name is allowed
			}
		}
	}
}

// setHeader sets what a header of the mesh says.
func (a *asked) setHeader(header string, values []string, q url.Values) error {
	if len(values) > 1 {
		return fmt.Errorf("it comes %d times; want it once", len(values))
	}
	value, err := url.PathUnescape(values[0]) // as an app gets it, so that it can pass it on
	if err != nil {
		return errors.New("its value is percent-encoded; write % as %25")
	}
	if key, ok := strings.CutPrefix(header, metaPrefix); ok {
		return a.setMetadata(strings.ToLower(key), value)
	}
	name := strings.ToLower(header[len(headerPrefix):])
	if given, twice := q[name]; twice && given[0] != value {
		return fmt.Errorf("the query has another value for %s", name)
	} else if twice {
		return nil
	}
	return a.set(name, value)
}

func (a *asked) setMetadata(key, value string) error {
	if key == "" || strings.HasPrefix(key, "mesh-") {
		return errors.New("metadata that begin with mesh- are the mesh's own")
	}
	if a.metadata == nil {
		a.metadata = make(rpc.Metadata)
	}
	a.metadata[key] = value
	return nil
}

// set sets one parameter of those that parameters lists.
func (a *asked) set(name, value string) (err error) {
	switch name {
	case "key":
		a.dest, a.where = rpc.Dest{Kind: rpc.ToKey, Key: value}, append(a.where, name)
	case "peer":
		if value == "" {
			return errors.New("want the name of a node; /v1/members lists them")
		}
		a.dest, a.where = rpc.Dest{Kind: rpc.ToPeer, Peer: value}, append(a.where, name)
	case "any":
		if value != "" && !slices.Contains(dispatch.Policies(), rpc.Policy(value)) {
			return fmt.Errorf("want one of %v", dispatch.Policies())
		}
		a.dest, a.where = rpc.Dest{Kind: rpc.ToAny, Policy: rpc.Policy(value)}, append(a.where, name)
	case "timeout":
		a.timeout, err = duration(value)
	case "hedge":
		if a.hedge = rpc.HedgeP95; value != "p95" {
			a.hedge, err = duration(value)
		}
	case "idempotent":
		a.idempotent, err = yes(value)
	case "owner-only":
		a.ownerOnly, err = yes(value)
	case "priority":
		a.priority, err = priorityOf(value)
	case "durable":
		if a.durable, a.id = true, value; len(value) > rpcspec.MaxID {
			return fmt.Errorf("an id of %d bytes; want at most %d", len(value), rpcspec.MaxID)
		}
	case "delay":
		if a.delay, err = time.ParseDuration(value); err != nil || a.delay <= 0 {
			return errors.New("want a time such as 90s or 72h")
		}
	default:
		return errors.New(known("there is none of this name; there are", "", append(callParameters(), "meta-*")))
	}
	return err
}

// maxTimeout is the longest timeout of a call. Streams have none.
const maxTimeout = time.Hour

func duration(value string) (time.Duration, error) {
	d, err := time.ParseDuration(value)
	if err != nil || d <= 0 || d > maxTimeout {
		return 0, errors.New("want a time from 1ms to 1h, such as 500ms or 2s")
	}
	return d, nil
}

// yes reads a flag. A flag without a value is set.
func yes(value string) (bool, error) {
	if value == "" {
		return true, nil
	}
	is, err := strconv.ParseBool(value)
	if err != nil {
		return false, errors.New("want true or false")
	}
	return is, nil
}

func priorityOf(value string) (rpc.Priority, error) {
	for _, p := range []rpc.Priority{rpc.Critical, rpc.PriorityDefault, rpc.Sheddable} {
		if value == p.String() {
			return p, nil
		}
	}
	return 0, errors.New("want critical, default or sheddable")
}

// check refuses parameters that contradict each other.
func (a *asked) check() error {
	slices.Sort(a.where)
	switch {
	case len(a.where) == 0:
		return badRequest("no destination; add one of ?key=KEY, ?peer=NAME and ?any, or a header such as Mesh-Key")
	case len(a.where) > 1:
		return badRequest(strings.Join(a.where, " and ") + " are different destinations; give one")
	case len(a.dest.Key) > rpcspec.MaxKey:
		return badRequest(fmt.Sprintf("a key of %d bytes; want at most %d", len(a.dest.Key), rpcspec.MaxKey))
	case a.ownerOnly && a.dest.Kind != rpc.ToKey:
		return badRequest("owner-only is about the owner of a key; give a key")
	case a.hedge != 0 && !a.idempotent:
		return badRequest("hedge may have a call executed twice; add idempotent if that does no harm")
	case a.durable && a.dest.Kind != rpc.ToKey:
		return badRequest("a durable call goes to the owner of a key; give a key")
	case a.delay != 0 && !a.durable:
		return badRequest("only a durable call can wait; add durable")
	case a.durable && (a.hedge != 0 || a.ownerOnly || a.idempotent || a.priority != 0):
		return badRequest("a durable call is tried until it expires; idempotent, hedge, priority and owner-only are for other calls")
	}
	return nil
}

// spec returns the method of a call, with the properties that the client has set.
func (a *asked) spec(method string, stream bool) (*rpc.Spec, error) {
	opts := []rpc.MethodOption{rpc.WithPriority(a.priority)}
	if a.idempotent {
		opts = append(opts, rpc.Idempotent())
	}
	if a.hedge != 0 {
		opts = append(opts, rpc.Hedge(a.hedge))
	}
	untyped := rpc.Untyped
	if stream {
		untyped = dispatch.UntypedStream
	}
	spec, err := untyped(method, opts...)
	if err != nil {
		return nil, badRequest(rpc.AsError(err).Message)
	}
	return spec, nil
}
