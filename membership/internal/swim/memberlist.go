package swim

import (
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/memberlist"

	"github.com/meshnode/meshnode/membership/member"
)

// broadcast is a message about a member in memberlist's queue.
type broadcast struct {
	name    string
	message []byte
}

var _ memberlist.NamedBroadcast = broadcast{}

func (b broadcast) Name() string                        { return b.name }
func (b broadcast) Message() []byte                     { return b.message }
func (broadcast) Invalidates(memberlist.Broadcast) bool { return false }
func (broadcast) Finished()                             {}

// broadcasts is memberlist's queue of messages to gossip. A new message about a member replaces the
// previous one.
//
// Invariant: the queue is never empty. It holds a sentinel that is too large for any packet and so
// is never sent.
//
// The sentinel works around a bug. memberlist keys queued messages by transmit count, length and a
// sequence number. The sequence restarts whenever the queue is empty, which includes the moment in
// which all messages are taken out to be sent. Requeued messages keep their numbers and new ones
// reuse them, so two messages of equal length can get the same key, and one is silently dropped.
// Equal lengths are common when member names have equal lengths.
//
// With 1 % packet loss, refutations were dropped this way and live members were declared dead.
type broadcasts struct {
	queue interface { // a *memberlist.TransmitLimitedQueue; see gossiper
		QueueBroadcast(memberlist.Broadcast)
		GetBroadcasts(overhead, limit int) [][]byte
		NumQueued() int
	}
}

// sentinelName cannot be a member's name, as names contain no spaces.
const sentinelName = "never sent"

// broadcastsOf returns the queue of list and adds the sentinel. packet is the maximum packet size.
func (l *layout) broadcastsOf(list *memberlist.Memberlist, packet int) *broadcasts {
	field := reflect.ValueOf(list).Elem().FieldByIndex(l.broadcasts)
	b := &broadcasts{(*memberlist.TransmitLimitedQueue)(field.UnsafePointer())}
	b.put(sentinelName, make([]byte, packet+1))
	return b
}

// put queues a message about a member.
func (b *broadcasts) put(name string, message []byte) {
	b.queue.QueueBroadcast(broadcast{name, message})
}

// memberlist orders messages about a name by incarnation alone, and starts every process at
// incarnation 1. Messages about a previous process would then apply to its successor. The worst is
// the leave message, which other leaving members repeat for a while. So a process's first
// incarnation is derived from its start time.

// incarnationStep is the number of milliseconds per incarnation. If a process refutes and updates
// faster than that, messages about it may apply to its successor, which then refutes them.
const incarnationStep = 125

// incarnationLimit bounds firstIncarnation and leaves room for a process's increments. First
// incarnations wrap around every 17 years; a process that starts just after that has to refute
// messages about its predecessor.
const incarnationLimit = 1<<32 - 1<<24

// firstIncarnation returns the incarnation at which a process starts. It is never 0.
func firstIncarnation(boot uint64) uint32 {
	return uint32(uint64(member.BootTime(boot).UnixMilli())/incarnationStep%(incarnationLimit-1)) + 1
}

// RelativeIncarnation converts an incarnation of the process with this boot id to the number of
// refutations and updates since its start.
func RelativeIncarnation(boot uint64, incarnation uint32) uint32 {
	if first := firstIncarnation(boot); incarnation >= first {
		return incarnation - first
	}
	return incarnation // With a fork of memberlist, a process of 0.6 starts at 1.
}

// setIncarnation sets the incarnation of a newly created list.
func (l *layout) setIncarnation(list *memberlist.Memberlist, first uint32) error {
	field := reflect.ValueOf(list).Elem().FieldByIndex(l.incarnation)
	(*atomic.Uint32)(field.Addr().UnsafePointer()).Store(first) // An atomic.Uint32 has the layout of a uint32.
	return list.UpdateNode(0)                                   // does not block: there are no other members yet
}

// stateOf returns the health and the incarnation of the member that NotifyLeave reports. Its argument is the first field of
// a struct that has them.
func (l *layout) stateOf(departed *memberlist.Node) Node {
	state := reflect.NewAt(l.state, reflect.ValueOf(departed).UnsafePointer()).Elem()
	return Node{
		Name:        departed.Name,
		Incarnation: uint32(state.FieldByIndex(l.stateIncarnation).Uint()),
		Health:      member.Health(state.FieldByIndex(l.stateHealth).Int()),
	}
}
