package outbox

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// The kinds of records in the write-ahead log.
const (
	kindCall   = 1 // a call was accepted
	kindDone   = 2 // a call was executed; with its reply
	kindDead   = 3 // a call became a dead letter
	kindRevive = 4 // a dead letter became pending again
	kindForget = 5 // a dead letter was deleted by Drop
	kindBox    = 6 // the box's number; the first record of a log and of each checkpoint
	kindState  = 7 // findings of attempts at a pending call
	kindLater  = 8 // a call was accepted that is due later; its due time comes before the rest
)

// errRecord means that a record has a valid checksum but invalid content. It was written by another
// version, or not by this package.
var errRecord = errors.New("outbox: a record cannot be read")

// hash identifies the arguments of a call, for comparison.
type hash [16]byte

// hashOf returns the hash of the method, the key and the request.
func hashOf(method, key string, body []byte) hash {
	h := sha256.New()
	var n [8]byte
	for _, part := range []string{method, key} {
		binary.LittleEndian.PutUint64(n[:], uint64(len(part)))
		h.Write(n[:])
		h.Write([]byte(part))
	}
	h.Write(body)
	return hash(h.Sum(nil)[:16])
}

// callHead is what never changes of a call.
type callHead struct {
	seq             uint64 // in the order of enqueueing
	enqueued        int64  // Unix milliseconds, like all times here
	due             int64  // 0: at once
	hash            hash
	id, key, method string
}

// dueOf returns when a call is due that is accepted now.
func dueOf(call *rpc.DurableCall, now time.Time) int64 {
	if call.NotBefore.After(now) {
		return call.NotBefore.Add(time.Millisecond - 1).UnixMilli() // never too early
	}
	return 0
}

// expiry returns when a call expires that is tried for a time from now on, or from when it is due.
func (h *callHead) expiry(now time.Time, timeout time.Duration) int64 {
	return max(now.UnixMilli(), h.due) + timeout.Milliseconds()
}

// timeOf returns a time in a record, or the zero time for 0.
func timeOf(millis int64) time.Time {
	if millis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(millis)
}

// callRecord is a call as it was accepted.
type callRecord struct {
	callHead
	expires  int64
	caller   *rpc.Identity // the identity that enqueued it; nil: the box's node
	metadata rpc.Metadata
	body     []byte
}

// kind returns the kind of the record that append writes.
func (r *callRecord) kind() uint8 {
	if r.due != 0 {
		return kindLater
	}
	return kindCall
}

func (r *callRecord) append(b []byte) []byte {
	if r.due != 0 {
		b = binary.AppendVarint(b, r.due)
	}
	b = binary.AppendUvarint(b, r.seq)
	b = binary.AppendVarint(b, r.enqueued)
	b = binary.AppendVarint(b, r.expires)
	b = append(b, r.hash[:]...)
	b = appendText(appendText(appendText(b, r.id), r.key), r.method)
	b = appendCaller(b, r.caller)
	b = binary.AppendUvarint(b, uint64(len(r.metadata)))
	for _, k := range slices.Sorted(maps.Keys(r.metadata)) {
		b = appendText(appendText(b, k), r.metadata[k])
	}
	return append(b, r.body...)
}

// decodeCall reads what append wrote, from a record of that kind. The body aliases b.
func decodeCall(kind uint8, b []byte) (r callRecord, err error) {
	d := reader{b: b}
	if kind == kindLater {
		r.due = d.int()
		d.bad = d.bad || r.due == 0
	}
	r.seq, r.enqueued, r.expires = d.uint(), d.int(), d.int()
	copy(r.hash[:], d.take(len(r.hash)))
	r.id, r.key, r.method = d.text(), d.text(), d.text()
	r.caller = d.caller()
	for n := d.uint(); n > 0 && !d.bad; n-- {
		if r.metadata == nil {
			r.metadata = rpc.Metadata{}
		}
		k := d.text()
		r.metadata[k] = d.text()
	}
	r.body = d.b
	return r, d.err("call")
}

// The bits that encode a caller in a record. 0: there is none.
const (
	callerGiven    = 1
	callerMember   = 2
	callerVerified = 4
	callerRole     = 8 // times the role; 0 in old records, which stands for rpc.RoleCall
)

func appendCaller(b []byte, who *rpc.Identity) []byte {
	if who == nil {
		return append(b, 0)
	}
	bits := callerGiven + callerRole*byte(dispatch.EffectiveRole(who.Role))
	if who.Member {
		bits |= callerMember
	}
	if who.Verified {
		bits |= callerVerified
	}
	return appendText(append(b, bits), who.Name)
}

// caller reads what appendCaller wrote.
func (d *reader) caller() *rpc.Identity {
	bits := d.take(1)
	switch {
	case d.bad || bits[0] == 0:
		return nil
	case bits[0]&callerGiven == 0:
		d.bad = true
		return nil
	}
	return &rpc.Identity{
		Name: d.text(), Member: bits[0]&callerMember != 0, Verified: bits[0]&callerVerified != 0,
		Role: dispatch.EffectiveRole(rpc.Role(bits[0] / callerRole)),
	}
}

// ending is how a call ended. A done call has a reply, a dead one a code and a message.
type ending struct {
	ended   int64
	code    rpc.Code
	message string
	reply   []byte
}

// endRecord is the end of a call, with what the attempts at it have shown.
type endRecord struct {
	ending
	seq        uint64
	attempts   uint64
	mayHaveRun bool // for a dead call
	handler    handlerKind
}

func (r *endRecord) append(b []byte) []byte {
	b = binary.AppendUvarint(b, r.seq)
	b = binary.AppendVarint(b, r.ended)
	b = binary.AppendUvarint(b, r.attempts)
	b = binary.AppendUvarint(b, uint64(r.code))
	bits := byte(r.handler) << 1 // mayHaveRun is the lowest bit
	if r.mayHaveRun {
		bits |= 1
	}
	return append(appendText(append(b, bits), r.message), r.reply...)
}

// decodeEnd reads what append wrote. The reply aliases b.
func decodeEnd(b []byte) (r endRecord, err error) {
	d := reader{b: b}
	r.seq, r.ended, r.attempts, r.code = d.uint(), d.int(), d.uint(), rpc.Code(d.uint())
	if bits := d.take(1); bits != nil {
		r.mayHaveRun, r.handler = bits[0]&1 != 0, handlerKind(bits[0]>>1)
	}
	r.message = d.text()
	r.reply = d.b
	return r, d.err("end")
}

// noteRecord is the data of kindRevive and kindForget. Only kindRevive uses expires, as the new
// expiry.
type noteRecord struct {
	seq     uint64
	expires int64
}

func (r *noteRecord) append(b []byte) []byte {
	return binary.AppendVarint(binary.AppendUvarint(b, r.seq), r.expires)
}

func decodeNote(b []byte) (r noteRecord, err error) {
	d := reader{b: b}
	r.seq, r.expires = d.uint(), d.int()
	return r, d.err("note")
}

// stateRecord has the findings of attempts at a pending call that must outlive the process. Each
// record replaces all earlier ones of the call.
type stateRecord struct {
	seq       uint64
	refusedAt int64    // see entry
	down      []string // see losses
}

func (r *stateRecord) append(b []byte) []byte {
	b = binary.AppendVarint(binary.AppendUvarint(b, r.seq), r.refusedAt)
	for _, name := range r.down {
		b = appendText(b, name)
	}
	return b
}

func decodeState(b []byte) (r stateRecord, err error) {
	d := reader{b: b}
	r.seq, r.refusedAt = d.uint(), d.int()
	for len(d.b) > 0 {
		r.down = append(r.down, d.text())
	}
	return r, d.err("state")
}

// boxRecord identifies the box. IDs generated by the box begin with its number.
type boxRecord struct{ box, next uint64 }

func (r *boxRecord) append(b []byte) []byte {
	return binary.AppendUvarint(binary.LittleEndian.AppendUint64(b, r.box), r.next)
}

func decodeBox(b []byte) (r boxRecord, err error) {
	d := reader{b: b}
	if box := d.take(8); box != nil {
		r.box = binary.LittleEndian.Uint64(box)
	}
	r.next = d.uint()
	return r, d.err("box")
}

func appendText(b []byte, s string) []byte {
	return append(binary.AppendUvarint(b, uint64(len(s))), s...)
}

// reader decodes a record. Once a value does not fit, bad is set and all further values are zero.
type reader struct {
	b   []byte
	bad bool
}

func (d *reader) err(what string) error {
	if d.bad {
		return fmt.Errorf("%w: %s", errRecord, what)
	}
	return nil
}

func (d *reader) uint() uint64 {
	v, n := binary.Uvarint(d.b)
	d.skip(n)
	return v
}

func (d *reader) int() int64 {
	v, n := binary.Varint(d.b)
	d.skip(n)
	return v
}

func (d *reader) skip(n int) {
	if n <= 0 {
		d.bad, d.b = true, nil
		return
	}
	d.b = d.b[n:]
}

// take returns the next n bytes, which alias the record, or nil if there are fewer.
func (d *reader) take(n int) []byte {
	if n > len(d.b) {
		d.bad, d.b = true, nil
		return nil
	}
	b := d.b[:n:n]
	d.b = d.b[n:]
	return b
}

func (d *reader) text() string {
	n := d.uint()
	if n > uint64(len(d.b)) {
		d.bad, d.b = true, nil
		return ""
	}
	return string(d.take(int(n)))
}
