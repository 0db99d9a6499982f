package wire

import (
	"math"
	"slices"
	"time"
)

// Keys of the header's meta map. The numbers are part of the protocol: add new ones, but never
// change or reuse one. 6, 8 and 21 are reserved. A version that does not know a
// key ignores it.
const (
	keyTimeout     = 1  // microseconds until the caller's deadline
	keyPartition   = 2  // partition of the key, for keyed calls
	keyFingerprint = 3  // fingerprint of the sender's ownership table
	keyHops        = 4  // number of NotOwner redirects so far
	keyAttempt     = 5  // 0 for the first attempt
	keyPriority    = 7  // 0 default, 1 critical, 2 sheddable
	keyOwner       = 9  // on NotOwner replies: owner in the sender's table
	keyMessage     = 10 // on failed replies: human-readable message
	keyLength      = 11 // the body follows in data frames: its total length in bytes
	keyEncoding    = 12 // reserved; only 0 is valid
	keyTakeover    = 13 // why a call bypasses the owner, or how a takeover served it; see Takeover
	keyPushback    = 14 // on failed replies: milliseconds to wait before a retry
	keyLoad        = 15 // on replies: number of calls that the sender is serving, including this one
	keyRoutingKey  = 16 // the key itself, for keyed calls; absent for the empty key
	keyCaller      = 17 // flags of the original caller of a forwarded call; see Caller
	keyCallerName  = 18 // name of that caller
	keyRefused     = 19 // on failed replies: 1 if the sender itself rejected the call, so that no handler ran
	keyConsumed    = 20 // on successful replies: 1 if the handler has completed the stored message that the call delivers
	keyStoreTime   = 22 // on replies that refuse a call for its id: the store's time in Unix milliseconds, or NoStore
	keyAborted     = 23 // on failed replies: 1 if the sender stopped while a handler that deduplicates ran
	keyHTTPStatus  = 24 // on failed replies: the status for an HTTP caller, unless it follows from the code
	keySession     = 25 // the connection of the original caller, a space, and its claims
	keyPublic      = 26 // on failed replies: 1 if end users may see the message and the detail
	keyOrigin      = 27 // why a member makes the call, unless it is an ordinary one; see Origin
	keyStartBy     = 28 // on retriable attempts: when their lease ends
	keyReplaces    = 29 // on retries: the abandoned attempts
	keyResumable   = 30 // on opens: 1 if the caller opens the stream again when it breaks
	keyFromJSON    = 31 // on requests: 1 if the body was converted from JSON
)

// NoPartition in Meta.Partition means that the call has no key.
const NoPartition = -1

// Takeover describes a call that bypasses the primary owner of its key. In a call it gives the
// reason. In a reply it says how the receiver served the call.
type Takeover uint8

// The values of Takeover. The first three are for calls, the others for replies.
const (
	ServedByOwner Takeover = 0 // to the primary owner, as usual
	ForFailover   Takeover = 1 // the caller cannot reach the higher-ranked owners
	ForSpill      Takeover = 2 // the higher-ranked owners are above their load bound

	ServedByFallback Takeover = 1 // the receiver served it, because the higher-ranked owners are down
	OwnerReachable   Takeover = 2 // the receiver refused it, because it reaches the higher-ranked owner in Meta.Owner
	Spilled          Takeover = 3 // the receiver served it for an owner that is above its load bound
)

// Origin says why a member makes a call, which decides how it waits for a slot at its server.
type Origin uint8

// The values of Origin.
const (
	Ordinary   Origin = 0
	Background Origin = 1 // it delivers a message or a timer, so ordinary calls go first
	Nested     Origin = 2 // a handler that holds a slot waits for it, so it needs none
	Batched    Origin = 3 // like Background, but it shares the slot of the message before it
)

// Caller is a bit set that marks a call as forwarded by a member and describes the original caller.
type Caller uint8

// The bits of Caller.
const (
	CallerForwarded Caller = 1  // the call is forwarded for another caller
	CallerMember    Caller = 2  // that caller is a member of the cluster
	CallerVerified  Caller = 4  // the certificate of that caller contains its name
	CallerRole      Caller = 8  // multiplied by that caller's role, 0 to 3
	CallerUser      Caller = 32 // that caller has the role user, whatever the bits of CallerRole say
)

// NoRetry in Meta.Pushback tells the caller not to retry.
const NoRetry = 1<<32 - 1

// NoStore in Meta.StoreTime means that the handler does not deduplicate calls, so it takes no id.
const NoStore = 1

// MaxPairs is the largest number of the user's metadata pairs in one header.
const MaxPairs = 128

// MaxKey is the largest size of the key of a call, in bytes. It leaves room for the rest of the
// header.
const MaxKey = 8 << 10

// Pair is one entry of the user's metadata. Pairs from Parse alias the frame.
type Pair struct{ Key, Value []byte }

// Meta is the metadata of a header: the protocol's own fields and the user's pairs. Fields with
// their zero value are not sent. The exception is Partition, which is not sent if it is
// NoPartition.
type Meta struct {
	Timeout     time.Duration // until the caller's deadline; 0 for none
	Partition   int64
	Fingerprint uint64
	Hops        uint8
	Attempt     uint8
	Owner       []byte
	Message     []byte // the text of a failed reply
	Length      uint64 // length of a body that follows in data frames, in bytes; 0 if the body is in this frame
	Priority    uint8
	Origin      Origin
	Takeover    Takeover
	Caller      Caller // 0 if the sender calls for itself
	Pushback    uint32 // milliseconds to wait before a retry; 0 if not set
	Load        uint32 // 0 if not set
	Key         []byte // the key that belongs to Partition
	CallerName  []byte // name of the caller that Caller describes
	Session     []byte // its connection, a space, and its claims; empty if it has neither
	Refused     bool   // the sender itself rejected the call, so no handler ran
	Aborted     bool   // the sender stopped while a handler that deduplicates ran, so the outcome is unknown
	Consumed    bool   // the handler has completed the stored message that the call delivers
	Public      bool   // end users may see the message and the detail of the error
	Resumable   bool   // the caller opens the stream again when it breaks, so either side may end it to move it
	FromJSON    bool   // the body was converted from JSON; for a stream, see MarkFromJSON
	HTTPStatus  uint16 // 0 if it follows from the code
	StoreTime   uint64 // if the call is refused for its id: Unix milliseconds, or NoStore
	StartBy     uint64 // the end of a retriable attempt's lease, in microseconds since its sender read the hello; 0 for other calls
	Replaces    []byte // the ids of the call's abandoned attempts
	User        []Pair
}

// Reset clears m for reuse. The User slice keeps its capacity.
func (m *Meta) Reset() {
	*m = Meta{Partition: NoPartition, User: m.User[:0]}
}

const emptyMap = 0x80

// appendMeta appends m as a msgpack map, with the integer keys first. m may be nil.
func appendMeta(dst []byte, m *Meta) []byte {
	if m == nil {
		return append(dst, emptyMap)
	}
	return appendMetaWith(dst, m, m.Timeout, m.Length)
}

// appendMetaWith appends m with timeout and length in place of its own. It counts the pairs as it
// writes them, and fills in the header of the map afterwards.
func appendMetaWith(dst []byte, m *Meta, timeout time.Duration, length uint64) []byte {
	at := len(dst)
	n := len(m.User)
	dst = append(dst, emptyMap)
	number := func(key byte, v uint64) {
		if v != 0 {
			dst = AppendUint(append(dst, key), v)
			n++
		}
	}
	flag := func(key byte, set bool) {
		if set {
			number(key, 1)
		}
	}
	text := func(key byte, b []byte) {
		if len(b) > 0 {
			dst = appendBytes(append(dst, key), b)
			n++
		}
	}
	if timeout > 0 { // rounded up, so that a short remaining time does not arrive as no deadline
		number(keyTimeout, uint64((timeout-1)/time.Microsecond)+1)
	}
	if m.Partition >= 0 {
		dst, n = AppendUint(append(dst, keyPartition), uint64(m.Partition)), n+1
	}
	number(keyFingerprint, m.Fingerprint)
	number(keyHops, uint64(m.Hops))
	number(keyAttempt, uint64(m.Attempt))
	text(keyOwner, m.Owner)
	text(keyMessage, m.Message)
	number(keyLength, length)
	number(keyPriority, uint64(m.Priority))
	number(keyOrigin, uint64(m.Origin))
	number(keyTakeover, uint64(m.Takeover))
	number(keyPushback, uint64(m.Pushback))
	number(keyLoad, uint64(m.Load))
	text(keyRoutingKey, m.Key)
	number(keyCaller, uint64(m.Caller))
	text(keyCallerName, m.CallerName)
	text(keySession, m.Session)
	flag(keyRefused, m.Refused)
	flag(keyConsumed, m.Consumed)
	number(keyStoreTime, m.StoreTime)
	flag(keyAborted, m.Aborted)
	number(keyHTTPStatus, uint64(m.HTTPStatus))
	flag(keyPublic, m.Public)
	number(keyStartBy, m.StartBy)
	text(keyReplaces, m.Replaces)
	flag(keyResumable, m.Resumable)
	flag(keyFromJSON, m.FromJSON)
	for _, p := range m.User {
		dst = appendBytes(appendBytes(dst, p.Key), p.Value)
	}
	return finishMap(dst, at, n)
}

// finishMap turns the empty map at dst[at] into one of the n pairs that follow it.
func finishMap(dst []byte, at, n int) []byte {
	if n < 16 {
		dst[at] |= byte(n)
		return dst
	}
	var head [5]byte
	return slices.Replace(dst, at, at+1, AppendMapHeader(head[:0], n)...)
}

func appendBytes(dst, b []byte) []byte {
	return append(appendStrHeader(dst, len(b)), b...)
}

// meta resets m and parses a meta map into it. It ignores unknown integer keys, so that it
// understands newer senders.
func (c *cursor) meta(m *Meta) {
	m.Reset()
	if c.accept(emptyMap) { // as in most replies
		return
	}
	for n := c.mapping(); n > 0 && c.err == nil; n-- {
		if c.isStr() {
			if len(m.User) == MaxPairs {
				c.fail(ErrHeaderTooLarge)
				return
			}
			key := c.str()
			m.User = append(m.User, Pair{Key: key, Value: c.str()})
			continue
		}
		c.metaField(m)
	}
}

//nolint:funlen // It has one case for each field, and a second switch would slow down every call.
func (c *cursor) metaField(m *Meta) {
	switch c.uint() {
	case keyTimeout:
		m.Timeout = c.micros()
	case keyPartition:
		m.Partition = c.partition()
	case keyFingerprint:
		m.Fingerprint = c.uint()
	case keyHops:
		m.Hops = c.uint8()
	case keyAttempt:
		m.Attempt = c.uint8()
	case keyOwner:
		m.Owner = c.str()
	case keyMessage:
		m.Message = c.str()
	case keyLength:
		m.Length = c.uint()
	case keyEncoding:
		if c.uint() != 0 { // Ignoring it would pass an encoded body to a handler as plain bytes.
			c.fail(ErrMalformed)
		}
	case keyPriority:
		m.Priority = c.uint8()
	case keyOrigin:
		m.Origin = Origin(c.uint8())
	case keyTakeover:
		m.Takeover = Takeover(c.uint8())
	case keyPushback:
		m.Pushback = uint32(min(c.uint(), NoRetry))
	case keyLoad:
		m.Load = uint32(min(c.uint(), math.MaxUint32))
	case keyRoutingKey:
		m.Key = c.str()
	case keyCaller:
		m.Caller = Caller(c.uint8())
	case keyCallerName:
		m.CallerName = c.str()
	case keySession:
		m.Session = c.str()
	case keyRefused:
		m.Refused = c.uint() != 0
	case keyConsumed:
		m.Consumed = c.uint() != 0
	case keyStartBy:
		m.StartBy = c.uint()
	case keyReplaces:
		m.Replaces = c.str()
	case keyResumable:
		m.Resumable = c.uint() != 0
	case keyFromJSON:
		m.FromJSON = c.uint() != 0
	case keyStoreTime:
		m.StoreTime = c.uint()
	case keyAborted:
		m.Aborted = c.uint() != 0
	case keyPublic:
		m.Public = c.uint() != 0
	case keyHTTPStatus:
		m.HTTPStatus = uint16(min(c.uint(), math.MaxUint16))
	default:
		c.skip()
	}
}

// uint8 reads an unsigned integer, saturating at 255.
func (c *cursor) uint8() uint8 { return uint8(min(c.uint(), math.MaxUint8)) }

// micros reads a time in microseconds, saturating at what a Duration can hold.
func (c *cursor) micros() time.Duration {
	const most = uint64(1<<63-1) / uint64(time.Microsecond)
	return time.Duration(min(c.uint(), most)) * time.Microsecond
}

func (c *cursor) partition() int64 {
	u := c.uint()
	if u >= 1<<32 {
		c.fail(ErrMalformed)
		return NoPartition
	}
	return int64(u)
}
