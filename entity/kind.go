package entity

import (
	"reflect"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/rpc"
)

// Default limits of a kind.
const (
	DefaultMailbox     = 1000
	DefaultMaxEntities = 10_000_000
	DefaultIdle        = 10 * time.Minute // of a durable kind
)

// Kind is a type of entity, such as "cart". S is the state of one entity, and must be encodable by
// package rpc. Kinds are immutable.
type Kind[S any] struct{ *kind }

// kind is a Kind without its type parameter.
type kind struct {
	name           string
	builtin        entityrpc.Methods
	durable        bool
	expire         time.Duration
	schema         uint32
	idle           time.Duration
	mailbox        int
	maxEntities    int
	interruptAfter time.Duration
	takeovers      bool
	check          *bool // see CheckState; nil means only in sim.Test

	newState      func() any
	hasMarshaller func() bool                                  // reports whether encoding a state may run application code
	initialHash   func() uint64                                // returns the hash of a new state
	migrate       func(from uint32, state []byte) (any, error) // see Schema; may be nil
	resolve       func(key string, newer, older any) any       // see Merge; may be nil
}

// Option configures a Kind.
type Option func(*kind)

// Durable keeps the kind's entities in the host's store; see WithStore. Each call is then a
// transaction: its changes to the state, its timers, its messages and its reply are committed
// together before the caller gets the reply, or not at all. A handler may run more than once for
// one call, but only one run is committed. A key has at most store.MaxKey bytes.
func Durable() Option { return func(k *kind) { k.durable = true } }

// Expire deletes a durable entity, with its timers, once its state has not changed for d. It applies
// to states that are written while the option is set, and ends when you remove the option. New panics
// if the kind is not Durable.
func Expire(d time.Duration) Option { return func(k *kind) { k.expire = d } }

// Idle evicts an entity from memory once it has had no call for d. A durable entity is reloaded by
// its next call; the default is DefaultIdle. An in-memory entity loses its state, but is not
// evicted while it has a timer; the default is never.
func Idle(d time.Duration) Option { return func(k *kind) { k.idle = d } }

// Mailbox sets how many calls may be queued for one entity. Further calls fail with
// ResourceExhausted. The default is DefaultMailbox.
func Mailbox(calls int) Option { return func(k *kind) { k.mailbox = calls } }

// MaxEntities limits how many entities of the kind a node holds in memory. At the limit, a
// durable kind evicts an idle entity. If it cannot, or is not durable, calls to new entities fail
// with ResourceExhausted. Handoffs may exceed the limit. The default is DefaultMaxEntities.
func MaxEntities(entities int) Option { return func(k *kind) { k.maxEntities = entities } }

// InterruptAfter sets how long a handoff waits before it cancels the running calls and redirects
// the queued ones to the new owner. It still waits for the handlers to return. The default is
// node.DefaultInterruptAfter.
func InterruptAfter(d time.Duration) Option { return func(k *kind) { k.interruptAfter = d } }

// Takeovers lets a key's fallback owner serve it as soon as the owner is unreachable. Otherwise
// calls wait until the owner is declared dead (several seconds). The entity starts with a new
// state on the fallback owner, and changes made there are lost if the owner turns out to be alive.
// Durable kinds always allow takeovers, and lose no state.
func Takeovers() Option { return func(k *kind) { k.takeovers = true } }

// CheckState sets whether the state is encoded, decoded and compared after every call. If it would
// not survive a handoff, the call fails with Internal, and the error and the log name the field.
// The check is slow and meant for development. By default it runs only in sim.Test, where it also
// fails the test.
func CheckState(on bool) Option { return func(k *kind) { k.check = &on } }

// New declares a kind. name is its service name, such as "cart" for the methods cart.Add and
// cart.Show.
//
// New panics if S cannot be encoded, or has fields that would be lost when an entity moves, such as
// unexported ones. To drop a field on purpose, tag it `msgpack:"-"`.
func New[S any](name string, opts ...Option) Kind[S] {
	spec := rpc.NewMethod[S, S](name + ".State").Spec() // panics on a bad name or type
	if err := (stateCheck{}).check(reflect.TypeFor[S](), name); err != nil {
		panic("entity: " + err.Error())
	}
	k := newKind(name, func() any { return new(S) })
	k.hasMarshaller = rpcstate.OfSpec(spec).Reply.Custom
	for _, o := range opts {
		o(k)
	}
	if k.expire > 0 && !k.durable {
		panic("entity: Expire needs Durable; use Idle for the in-memory kind " + name)
	}
	if k.durable && k.idle == 0 {
		k.idle = DefaultIdle
	}
	return Kind[S]{k}
}

func newKind(name string, newState func() any) *kind {
	k := &kind{name: name, builtin: entityrpc.Of(name), schema: 1, mailbox: DefaultMailbox, maxEntities: DefaultMaxEntities, newState: newState}
	k.initialHash = sync.OnceValue(func() uint64 {
		state, _ := k.encodeGuarded(nil, k.newState())
		return stateHash(state)
	})
	return k
}

func (k *kind) decode(encoded []byte) (any, error) {
	state := k.newState()
	return state, rpc.Decode(encoded, state)
}

// Name returns the name of the kind.
func (k Kind[S]) Name() string { return k.name }
