package membership

import (
	"bytes"
	"reflect"
	"sync/atomic"

	"github.com/hashicorp/memberlist"
	"github.com/vmihailenco/msgpack/v5"
)

// The first byte of memberlist's messages that this package reads or writes.
const (
	pingMessage     = 0
	suspectMessage  = 3
	aliveMessage    = 4
	deadMessage     = 5
	pushPullMessage = 6
	compoundMessage = 7
	userMessage     = 8
	encryptMessage  = 10
	crcMessage      = 12
	errorMessage    = 13
)

// What surrounds the messages. A packet and a stream begin with the label: labelByte, the length of
// the cluster's name and the name.
const (
	labelByte     = 244
	crcHeader     = 5 // the length of type byte and checksum
	encryptFormat = 1 // AES-GCM without padding
	sealedHeader  = 5 // in a stream, the length of type byte and size, both authenticated
)

// faultMessage returns memberlist's message that node is suspect or dead, according to from. A dead
// message from the node itself means that it has left.
func faultMessage(kind byte, incarnation uint32, node, from string) []byte {
	var buf bytes.Buffer // never fails a write
	buf.WriteByte(kind)
	enc := msgpack.NewEncoder(&buf)
	_ = enc.EncodeMapLen(3)
	_ = enc.EncodeString("Incarnation")
	_ = enc.EncodeUint(uint64(incarnation))
	_ = enc.EncodeString("Node")
	_ = enc.EncodeString(node)
	_ = enc.EncodeString("From")
	_ = enc.EncodeString(from)
	return buf.Bytes()
}

// aliveMessageOf returns memberlist's message that a member of this version is alive.
func aliveMessageOf(s nodeState) []byte {
	body, _ := msgpack.Marshal(struct { // these types never fail
		Incarnation     uint32
		Node            string
		Port            uint16
		Addr, Meta, Vsn []byte
	}{s.Incarnation, s.Name, s.Addr.Port(), s.Addr.Addr().AsSlice(), s.Meta, []byte{
		memberlist.ProtocolVersionMin, memberlist.ProtocolVersionMax, memberlist.ProtocolVersion2Compatible,
		metaFormat, metaFormat, metaFormat,
	}})
	return append([]byte{aliveMessage}, body...)
}

// broadcast is a message about a member in memberlist's queue.
type broadcast struct {
	name    string
	message []byte
}

var _ memberlist.NamedBroadcast = broadcast{}

// Name implements memberlist.NamedBroadcast.
func (b broadcast) Name() string { return b.name }

// Message implements memberlist.Broadcast.
func (b broadcast) Message() []byte { return b.message }

// Invalidates implements memberlist.Broadcast.
func (broadcast) Invalidates(memberlist.Broadcast) bool { return false }

// Finished implements memberlist.Broadcast.
func (broadcast) Finished() {}

// broadcasts is memberlist's queue of messages about members. A new message about a member takes
// the place of the last one.
//
// Invariant: the queue is never empty. It holds a sentinel, which is never sent, because no packet
// has room for it.
//
// memberlist sorts the queue by how often a message was sent, by its length and by a number. The
// numbers start over whenever the queue is empty. The queue also counts as empty while all its
// messages are being sent. Messages that are put back afterwards keep their numbers, and new
// messages get the same ones. Two messages of one length then have the same key, and one of them is
// silently lost. That is common: messages about members whose names have the same length usually
// have the same length, too.
//
// On links that lost one packet in a hundred, refutations were lost in this way, and live members
// lost their places in every table.
type broadcasts struct {
	queue *memberlist.TransmitLimitedQueue
}

// sentinelName cannot be a member's name, as names contain no spaces.
const sentinelName = "never sent"

// broadcastsOf returns the queue of list, whose packets have at most this many bytes. memberlist
// does not export the queue, so this uses reflection. It returns nil with a version of memberlist
// that keeps the queue elsewhere.
func broadcastsOf(list *memberlist.Memberlist, packet int) *broadcasts {
	field := reflect.ValueOf(list).Elem().FieldByName("broadcasts")
	if !field.IsValid() || field.Type() != reflect.TypeFor[*memberlist.TransmitLimitedQueue]() || field.IsNil() {
		return nil
	}
	b := &broadcasts{(*memberlist.TransmitLimitedQueue)(field.UnsafePointer())}
	b.put(sentinelName, make([]byte, packet+1))
	return b
}

// put queues a message about a member. A nil b drops it.
func (b *broadcasts) put(name string, message []byte) {
	if b != nil {
		b.queue.QueueBroadcast(broadcast{name, message})
	}
}

// withdraw takes back the message about a member that is being sent. In its place goes a message of
// a user who says nothing, which members ignore.
func (b *broadcasts) withdraw(name string) { b.put(name, []byte{userMessage}) }

// Gossip orders its messages about a name by incarnation alone, and memberlist starts each process
// at incarnation 1. Messages about a former process of the name would then apply to the live one.
// The worst is that it has left, which members that are leaving themselves repeat for a while. So
// the incarnations of a process start at a number that grows with its start time.

// incarnationStep is how many milliseconds make one incarnation. A process that makes refutations
// and updates faster than that may be mistaken for its successor, which then refutes it.
const incarnationStep = 125

// incarnationLimit is the limit of firstIncarnation. It leaves room for what a process adds. The
// numbers wrap around after 17 years. A process that starts then refutes messages about the former
// one.
const incarnationLimit = 1<<32 - 1<<24

// firstIncarnation returns the incarnation at which a process starts. It is never 0.
func firstIncarnation(boot uint64) uint32 {
	return uint32(uint64(BootTime(boot).UnixMilli())/incarnationStep%(incarnationLimit-1)) + 1
}

// ownIncarnation converts an incarnation of the process with this boot id to the number of its
// refutations and updates that gossip knows.
func ownIncarnation(boot uint64, incarnation uint32) uint32 {
	if first := firstIncarnation(boot); incarnation >= first {
		return incarnation - first
	}
	return incarnation // of a version that starts at 1
}

// setIncarnation sets the incarnation of a newly created list, and reports whether it could.
// memberlist does not export its counter, so this uses reflection. It fails with a version of
// memberlist that keeps the counter elsewhere.
func setIncarnation(list *memberlist.Memberlist, first uint32) bool {
	field := reflect.ValueOf(list).Elem().FieldByName("incarnation")
	if !field.IsValid() || field.Type() != reflect.TypeFor[atomic.Uint32]() {
		return false
	}
	(*atomic.Uint32)(field.Addr().UnsafePointer()).Store(first)
	return list.UpdateNode(0) == nil // there are no other members yet, so no update has to get out
}
