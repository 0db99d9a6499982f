// Package appproto is the JSON protocol between a node and an app that serves entities, as
// specified in docs/reference/app-protocol.md. It also declares the interfaces between the entity runtime
// and the sidecar, which carries the protocol over HTTP or package appconn. Its parsers accept untrusted input.
package appproto

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/entities/index"
	"github.com/meshnode/meshnode/internal/entities/schedule"
	"github.com/meshnode/meshnode/rpc"
)

// ManifestPath is where an app announces its kinds.
const ManifestPath = "/.well-known/meshnode-entities"

// Host is the entity runtime, as seen by the sidecar.
type Host interface {
	// Serve serves a kind through an app. A later call for the same kind only updates its options.
	// It fails if the name is invalid, the node has other handlers for it, or its storage has changed.
	Serve(kind Kind, app App) error
}

// App runs the handlers of a kind.
type App interface {
	// Invoke runs a handler once. Its error is ErrRetry, a *Fault, the error of Request.Run or of
	// ctx, or the *rpc.Error with which the app has answered.
	Invoke(ctx context.Context, req *Request) (*Response, error)
	// Refresh reads the app's manifest again, and passes its kinds to Host.Serve.
	Refresh(ctx context.Context)
}

// ErrRetry means that the app cannot take the call now, or has exited during it.
var ErrRetry = errors.New("the app is not running")

// ErrBroken means that the connection to the app has failed during a call, which may be the cause.
var ErrBroken = errors.New("the connection to the app has failed")

// Cause classifies a Fault. It is a metric label.
type Cause string

// The causes of faults.
const (
	Invalid Cause = "invalid" // the response violates the protocol or a limit
	Timeout Cause = "timeout" // there was no response in time
	Crash   Cause = "crash"   // the call keeps crashing the app
)

// Fault is a misbehaviour of the app during one call.
type Fault struct {
	Cause   Cause
	Message string
	// For Crash: the id of the call that has crashed the app, and for how long its method and key stay rejected.
	Culprit string
	Left    time.Duration
}

// Error implements error.
func (f *Fault) Error() string { return f.Message }

// Invalidf returns the Fault of an invalid member, such as "timers[0].cron".
func Invalidf(member, format string, args ...any) error {
	return &Fault{Cause: Invalid, Message: member + ": " + fmt.Sprintf(format, args...)}
}

// Kind is an app's declaration of a kind.
type Kind struct {
	Name     string
	Memory   bool               // in memory, even on a node with a store; otherwise durable
	Schema   uint32             // the newest that the app can read; 0 if unknown
	Expire   time.Duration      // 0: never
	Methods  []entityrpc.Method // sorted by name; empty if unknown
	Indexes  []entityrpc.Index  // sorted by name
	Workflow *Workflow          // nil unless the kind is one
}

// Workflow holds the options of a workflow. See engine.Config.
type Workflow struct {
	Concurrency               int
	Cron                      schedule.Schedule
	InputSchema, ResultSchema json.RawMessage
}

func parseWorkflow(o *object) *Workflow {
	w := &Workflow{Concurrency: o.count("concurrency"), InputSchema: o.schema("input_schema"), ResultSchema: o.schema("result_schema")}
	if cron, zone := o.text("cron", false), o.text("zone", false); cron != "" {
		var err error
		if w.Cron, err = schedule.CheckedCron(cron, zone); err != nil {
			o.fail("cron", "%v", err)
		}
	}
	o.finish()
	return w
}

// maxTimeout is the longest timeout of a method.
const maxTimeout = time.Hour

// ErrNoManifest means that a document is not a manifest at all.
var ErrNoManifest = errors.New(`want a JSON object with the member "kinds"`)

// ParseManifest returns the kinds of a manifest. Its error is ErrNoManifest, or names the member.
func ParseManifest(text []byte) (kinds []Kind, err error) {
	var p parser
	top := p.object("", text)
	if !top.has("kinds") {
		return nil, ErrNoManifest
	}
	for o := range top.objects("kinds") {
		k := Kind{Name: o.text("name", true), Schema: o.version("schema"), Expire: o.duration("expire")}
		if err := entityrpc.CheckKind(k.Name); err != nil {
			o.fail("name", "%s", rpc.AsError(err).Message)
		} else if slices.ContainsFunc(kinds, func(other Kind) bool { return other.Name == k.Name }) {
			o.fail("name", "%q occurs twice", k.Name)
		}
		if raw := o.optional("workflow"); raw != nil { // any other member is unknown
			k.Workflow = parseWorkflow(o.object(o.pathOf("workflow"), raw))
			kinds = append(kinds, k)
			continue
		}
		k.Memory = o.choice("storage", "durable", "memory") == "memory"
		for m := range o.objects("methods") {
			method := entityrpc.Method{Name: m.text("name", true), Timeout: m.duration("timeout"), Attempts: m.count("attempts"), Backoff: m.duration("backoff")}
			method.Query, method.RequestSchema, method.ReplySchema = m.flag("query"), m.schema("request_schema"), m.schema("reply_schema")
			for x := range m.objects("participants") {
				participant := entityrpc.Participant{Field: x.text("field", true), Kind: x.text("kind", true), Optional: x.flag("optional")}
				if method.Participants = append(method.Participants, participant); k.Memory {
					m.fail("participants", "only a durable kind has participants")
				}
			}
			if err := CheckMethod(k.Name, method.Name); err != nil {
				m.fail("name", "%v", err)
			} else if slices.ContainsFunc(k.Methods, func(other entityrpc.Method) bool { return other.Name == method.Name }) {
				m.fail("name", "%q occurs twice", method.Name)
			} else if method.Name == entityrpc.AuthorizeName && !method.Query {
				m.fail("query", "Authorize guards subscriptions, so it must be a query; rename the method if it has another purpose")
			} else if method.Timeout > maxTimeout {
				m.fail("timeout", "want at most %v", maxTimeout)
			}
			k.Methods = append(k.Methods, method)
		}
		slices.SortFunc(k.Methods, func(a, b entityrpc.Method) int { return strings.Compare(a.Name, b.Name) })
		for x := range o.objects("indexes") {
			if k.Indexes, err = index.Declare(k.Indexes, x.text("name", true), cmp.Or(x.version("version"), 1)); err != nil {
				x.fail("name", "%v", err)
			} else if k.Memory {
				o.fail("indexes", "only a durable kind has indexes")
			}
		}
		kinds = append(kinds, k)
	}
	top.finish()
	return kinds, p.err
}

// CheckMethod returns an error unless an app's kind can have a method with the name, such as "Add".
func CheckMethod(kind, name string) error {
	if _, err := dispatch.Untyped(kind + "." + name); err != nil || name == "" || strings.Contains(name, ".") {
		return fmt.Errorf("bad method name %.128q: want printable ASCII without spaces or dots, at most 128 characters with its kind", name)
	}
	if entityrpc.Reserved(name) {
		return fmt.Errorf("the method name %s is reserved", name)
	}
	return nil
}
