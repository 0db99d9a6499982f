package entity

import (
	"reflect"
	"sync"
	"time"

	"github.com/meshnode/meshnode/rpc"
)

// Defaults of a kind.
const (
	DefaultMailbox = 1000
	DefaultMost    = 10_000_000
)

// Kind is a kind of entities. S is the state of one of them, a type that can be sent. Kinds are
// immutable.
type Kind[S any] struct{ *kind }

// kind is a Kind without its type.
type kind struct {
	name           string
	idle           time.Duration
	mailbox        int
	most           int
	interruptAfter time.Duration
	takeovers      bool
	check          *bool // see CheckState; nil: only in sim.Test

	fresh         func() any
	decode        func([]byte) (any, error)
	hasMarshaller func() bool                            // reports whether encoding a state may call the program's own code
	freshSum      func() uint64                          // returns the hash of a new state
	resolve       func(key string, newer, older any) any // see Merge; may be nil
}

// Option is a property of a kind.
type Option func(*kind)

// Idle removes an entity from memory when it has had no call for that long. With a Store, the next
// call loads it again. Without one, it is forgotten. The default is to keep it.
func Idle(d time.Duration) Option { return func(k *kind) { k.idle = d } }

// Mailbox sets how many calls may wait for one entity. Further ones get ResourceExhausted. The
// default is DefaultMailbox.
func Mailbox(calls int) Option { return func(k *kind) { k.mailbox = calls } }

// Most sets how many entities a node may have in memory. With a Store, a further one displaces one
// that was idle for long. Without one, its calls get ResourceExhausted. The default is DefaultMost.
func Most(entities int) Option { return func(k *kind) { k.most = entities } }

// InterruptAfter sets how long a move waits before it cancels the contexts of the running calls,
// and sends those in the mailboxes to the new owner. It still waits until the handlers return. The
// default is node.DefaultInterruptAfter.
func InterruptAfter(d time.Duration) Option { return func(k *kind) { k.interruptAfter = d } }

// Takeovers lets the next owner of a key serve it as soon as its owner crashes. Otherwise calls
// wait until the members agree on the crash (usually 1 to 5 s). Such an entity begins without its
// former state. If the owner was alive after all, what happened meanwhile is lost. Kinds with a
// Store always do this, and lose no state.
func Takeovers() Option { return func(k *kind) { k.takeovers = true } }

// CheckState sets whether the state is encoded, decoded and compared after every call. If it would
// not survive a move, the call fails with Internal, and the error and the log name the field. The
// check is slow and meant for development. By default it runs only in sim.Test, where it also fails
// the test.
func CheckState(on bool) Option { return func(k *kind) { k.check = &on } }

// New declares a kind of entities. The name is that of a service, such as "cart" for the methods
// cart.Add and cart.Show.
//
// New panics if values of S cannot be sent, or if S has fields that would be lost when an entity
// moves, such as those not exported. If that is meant, tag such a field `msgpack:"-"`.
func New[S any](name string, opts ...Option) Kind[S] {
	spec := rpc.NewMethod[S, S](name + ".State").Spec() // panics on a bad name or type
	if err := (stateCheck{}).check(reflect.TypeFor[S](), name); err != nil {
		panic("entity: " + err.Error())
	}
	k := &kind{
		name: name, mailbox: DefaultMailbox, most: DefaultMost, hasMarshaller: spec.OwnReply,
		fresh: func() any { return new(S) },
		decode: func(b []byte) (any, error) {
			s := new(S)
			return s, rpc.Decode(b, s)
		},
	}
	k.freshSum = sync.OnceValue(func() uint64 {
		state, _ := k.encodeGuarded(nil, k.fresh())
		return sum(state)
	})
	for _, o := range opts {
		o(k)
	}
	return Kind[S]{k}
}

// Name returns the name of the kind.
func (k Kind[S]) Name() string { return k.name }
