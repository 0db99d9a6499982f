// Package message is the stored form of messages and timers. It belongs to the kernel, because the commit of a run writes
// and consumes them. Package delivery delivers them.
package message

import (
	"crypto/rand"
	"time"

	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// Header is the content of store.Message.Header.
type Header struct {
	Metadata map[string]string `msgpack:"m,omitempty"`
	Caller   *rpc.Identity     `msgpack:"c,omitempty"` // nil means the delivering node
	// Timeout is how long after its first failure the message is retried. 0 means the default.
	Timeout time.Duration `msgpack:"t,omitempty"`
	// Retention is how long the reply is kept. 0 deletes the message when it is delivered.
	Retention time.Duration `msgpack:"r,omitempty"`
	// Schedule is the recurrence of a periodic timer, in the format of package schedule.
	Schedule string `msgpack:"s,omitempty"`
	// At is the wall time at which a timer fires, in Unix microseconds. The message's Due follows from it;
	// see delivery.Retime. It is 0 for a delay or a fixed rate.
	At int64 `msgpack:"a,omitempty"`
	// Unconfirmed means that the timer was set by wall clocks whose leap was not confirmed. It fires at its Due, or earlier
	// if the confirmed clock reaches At.
	Unconfirmed bool `msgpack:"u,omitempty"`
	// Nonce distinguishes the message from earlier ones with its id. Unlike store.Message.Seq, it
	// survives a restore, and the retiming that may follow it.
	Nonce []byte `msgpack:"n,omitempty"`
	// Size is 1 plus the length of the body, which a listing omits. It is 0 for a timer, and in version 0.1.
	Size int `msgpack:"z,omitempty"`
	// ReplyTo is nil unless the sender gets an Outcome.
	ReplyTo *ReplyTo `msgpack:"p,omitempty"`
	// FromJSON means that the body was converted from JSON.
	FromJSON bool `msgpack:"j,omitempty"`
}

// Encode returns the stored form of h for a new message. Unless h has a Nonce, it gets a random one.
func (h *Header) Encode() []byte {
	if h.Nonce == nil {
		h.Nonce = make([]byte, 8)
		rand.Read(h.Nonce) // never fails
	}
	b, _ := rpc.Encode(nil, h) // all its fields can be encoded
	return b
}

// HeaderOf decodes the header of m. Its result is never nil.
func HeaderOf(m *store.Message) (*Header, error) {
	h := new(Header)
	if len(m.Header) == 0 {
		return h, nil
	}
	return h, rpc.Decode(m.Header, h)
}

// WallTime returns the wall time at which a timer fires, or the zero time if it follows store time.
func (h *Header) WallTime(m *store.Message) time.Time {
	switch {
	case h.At != 0:
		return time.UnixMicro(h.At)
	case schedule.IsCron(h.Schedule): // from version 0.1, whose store time was wall time
		return m.Due
	}
	return time.Time{}
}

// Offsets tells how far wall time is ahead of store time: as confirmed, and on the clocks of the majority.
type Offsets interface {
	Offset() time.Duration
	MajorityOffset() time.Duration
}

// SetWallTime records the wall time of a timer, because its offset to store time may change. It returns the timer's Due.
func (h *Header) SetWallTime(s schedule.Schedule, offsets Offsets) time.Time {
	h.At = s.At.UnixMicro()
	offset := offsets.Offset()
	majority := offsets.MajorityOffset()
	if h.Unconfirmed = !s.FollowsConfirmedWall && majority > offset; h.Unconfirmed {
		offset = majority
	}
	return DueAt(s.At, offset)
}

// DueAt returns the store time at which wall time reaches at.
func DueAt(at time.Time, offset time.Duration) time.Time {
	due := at.Add(-offset).Truncate(time.Microsecond)
	if due.Unix() <= 0 {
		return time.Unix(1, 0) // the earliest that a store accepts
	}
	return due
}
