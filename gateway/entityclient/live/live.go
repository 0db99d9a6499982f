// Package live (unstable) keeps the results of watched queries current.
//
// A Hub, on the viewers' node, asks the key's owner to evaluate a query. The reply has the result, and what the query
// has read. The Hub asks again when one of these reads is outdated, which it learns in two ways. The Publisher of a
// committing node sends hints, which give speed, and may be lost. And every CheckInterval the Hub has the owners check
// all reads, which gives correctness.
//
// An evaluation is an ordinary, linearizable call, and those for one viewer never overlap. So a viewer never goes back
// in time, and moves, failovers and admission control need nothing special.
package live

import (
	"context"
	"errors"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/gateway/entityclient/entityrpc"
	"github.com/meshnode/meshnode/internal/call/callerr"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// CheckInterval is how long a lost hint can leave a result outdated.
const CheckInterval = 5 * time.Second

// Node is the node that makes the calls.
type Node interface {
	rpc.Caller
	TableOf(service string) *router.Table
	Changed() <-chan struct{}
}

// Methods are the built-in methods of a kind for watches. Only Watch needs a key.
type Methods struct {
	Evaluate rpc.Method[Evaluation, Outcome]
	// Check returns for each read whether it is still current.
	Check rpc.Method[[]Read, []bool]
	Hints rpc.Stream[Interest, Hints]
	// Watch serves callers without a Hub. It sends one Outcome for each Target that it receives.
	Watch rpc.Stream[Target, Outcome]
}

// MethodsOf returns those of a kind, whose name must pass entityrpc.CheckKind.
func MethodsOf(kind string) Methods {
	return Methods{
		Evaluate: evaluateOf(kind),
		Check:    rpc.NewMethod[[]Read, []bool](kind+"."+entityrpc.CheckReadsName, rpc.Requires(rpc.RoleAdmin), rpc.Unlimited()),
		Hints:    rpc.NewStream[Interest, Hints](kind+"."+entityrpc.HintsName, rpc.Requires(rpc.RoleAdmin)),
		// The role and the policy apply to the query instead.
		Watch: rpc.NewStream[Target, Outcome](kind+"."+entityrpc.WatchQueryName, rpc.Requires(rpc.RoleRead)),
	}
}

func evaluateOf(kind string) rpc.Method[Evaluation, Outcome] {
	// The query's own limits and timeout apply.
	return rpc.NewMethod[Evaluation, Outcome](kind+"."+entityrpc.EvaluateName,
		rpc.Requires(rpc.RoleAdmin), rpc.Unlimited(), rpc.MethodTimeout(time.Hour))
}

// Target is a call of a query, or of a kind's FindStates.
type Target struct {
	Method  string
	Key     string
	Request string // encoded
	// FromJSON means that Request was converted from JSON.
	FromJSON bool `msgpack:",omitempty"`
}

// Purpose says why a query is evaluated.
type Purpose uint8

// The purposes. Reruns yield to other calls.
const (
	Opening Purpose = iota // for a new viewer
	Rerun                  // for one viewer
	Shared                 // a rerun for viewers whose earlier results were shareable
	Nested                 // for the handler of a watched query, or for Authorize
)

// Evaluation is the request of Methods.Evaluate.
type Evaluation struct {
	Target  Target
	Purpose Purpose
	// Viewers has one caller, unless the purpose is Shared. If it is empty, the node is the caller.
	Viewers []rpc.Identity
	// AllowsCached permits a cached read, if the query is declared as one.
	AllowsCached bool
}

// Outcome is what a query returns for as long as its reads are current.
type Outcome struct {
	Result  []byte
	Failure callerr.Failure
	Reads   []Read
	// Epoch differs between two results if the later one may be older: after a restore, or if in-memory state has moved.
	Epoch uint64
	// Shareable means that Result does not depend on who has called, beyond the role.
	Shareable bool
	// Admitted says which viewers of a Shared evaluation may see Result.
	Admitted []bool
}

// ReadType says what a Read covers.
type ReadType uint8

// The types of reads.
const (
	Untracked   ReadType = iota // nothing, so it is never current
	Entity                      // the state and the rows, the code that serves the key, and the policy
	Participant                 // the state and the rows
	Presence                    // the presence set
	Index                       // the matches of Read.Find
)

// Read is something on which a result depends. The owner of its key can tell whether it is current.
type Read struct {
	Type ReadType
	Kind string
	Key  string
	Find string // an encoded entityrpc.FindRequest
	// Entries is about how many entries of the index the find has read.
	Entries int
	// Version is the backend.Snapshot.Version of an entity, and Stamp a hash of all else that Type covers.
	Version uint64
	Stamp   uint64
	Topic   Topic
	// Creations is set for a missing entity in a Nested evaluation. It differs between two reads if the entity has existed in between.
	Creations uint64
}

// Topic names what a hint is about. A collision only causes a needless evaluation.
type Topic uint64

// EntityTopic is hinted by an entity's owner after a commit.
func EntityTopic(kind, key string) Topic { return Topic(Digest("entity", kind, key)) }

// PresenceTopic is hinted by an entity's owner when the presence set changes.
func PresenceTopic(kind, key string) Topic { return Topic(Digest("presence", kind, key)) }

// Digest returns a hash that all nodes compute alike.
func Digest(parts ...string) uint64 {
	var d xxhash.Digest
	d.Reset()
	for _, part := range parts {
		_, _ = d.WriteString(part) // It cannot fail.
		_, _ = d.WriteString("\x00")
	}
	return d.Sum64()
}

// Evaluate evaluates a query at the owner of its key. If that is unreachable, another node makes the call, which
// fails over as usual. The query's own failure is in the outcome. The error is Unavailable while the kind has no host,
// and Unimplemented for a wrong name.
func Evaluate(ctx context.Context, n Node, e *Evaluation) (outcome *Outcome, err error) {
	kind := wire.ServiceOf(e.Target.Method)
	if err := entityrpc.CheckKind(kind); err != nil {
		return nil, err
	}
	table := n.TableOf(kind)
	err = errNoKind(e.Target)
	// A keyed call would hold the partition's gate, for which the query itself waits during a handoff.
	for _, peer := range table.Owners(table.Partition(e.Target.Key), 2, nil) {
		// Authorize reads what is committed, even if a transaction waits for it.
		outcome, err = evaluateOf(kind).Call(ctx, outbound.IsolatedCaller{Caller: n}, e, rpc.Peer(peer), rpc.Independent())
		if !entityrpc.LacksKind(err) && !errors.Is(err, rpc.Unavailable) {
			break
		}
	}
	if entityrpc.LacksKind(err) {
		return nil, whyUnserved(ctx, n, e.Target)
	}
	if err == nil && callerr.IsTransient(outcome.Failure.Code) {
		return nil, outcome.Failure.Err()
	}
	return outcome, err
}

// whyUnserved returns the error for a query that no owner serves: either the kind's hosts are down, or the name is wrong.
// Only the routing of a keyed call can distinguish the two, so whyUnserved calls Check with the key and no reads.
// That call returns at once, so it does not delay a handoff.
func whyUnserved(ctx context.Context, n Node, t Target) error {
	kind := wire.ServiceOf(t.Method)
	_, err := MethodsOf(kind).Check.Call(ctx, outbound.IsolatedCaller{Caller: n}, nil, rpc.Key(t.Key), rpc.Independent(), rpc.Timeout(checkTimeout))
	switch {
	case entityrpc.LacksKind(err):
		return errNoKind(t)
	case err == nil:
		return callerr.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "the hosts of %s have just changed; try again", kind), true)
	}
	return err
}

func errNoKind(t Target) error {
	return callerr.MarkNotExecuted(rpc.Errorf(rpc.Unimplemented, "no member serves the kind of %.128q; want KIND.QUERY", t.Method), true)
}
