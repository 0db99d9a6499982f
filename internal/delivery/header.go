// Package delivery delivers the messages of a store: durable calls and timers. Every node with a
// store claims due messages, and calls their targets through the mesh.
package delivery

import (
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// Header is the content of store.Message.Header.
type Header struct {
	Metadata rpc.Metadata  `msgpack:"m,omitempty"`
	Caller   *rpc.Identity `msgpack:"c,omitempty"` // nil means the delivering node
	// Timeout is how long after its due time the message is retried. 0 means the default.
	Timeout time.Duration `msgpack:"t,omitempty"`
	// Retention is how long the reply is kept. 0 deletes the message when it is delivered.
	Retention time.Duration `msgpack:"r,omitempty"`
	// Schedule is the recurrence of a periodic timer, in the format of package schedule.
	Schedule string `msgpack:"s,omitempty"`
}

// Encode returns the stored form of h.
func (h *Header) Encode() []byte {
	b, _ := rpc.EncodeSorted(nil, h) // all its fields can be encoded
	return b
}

func headerOf(m *store.Message) (*Header, error) {
	h := new(Header)
	if len(m.Header) == 0 {
		return h, nil
	}
	return h, rpc.Decode(m.Header, h)
}

// ReceiptMetadata is the metadata key of an encoded Receipt. Only members may send it.
const ReceiptMetadata = execution.ReceiptKey

// Receipt accompanies the call that delivers a message. A durable entity uses it to consume the
// message in the transaction that applies it, and then reports execution.Transactional.
type Receipt struct {
	ID        string        `msgpack:"i"`
	Seq       uint64        `msgpack:"q"`
	Timer     string        `msgpack:"n,omitempty"`
	Due       time.Time     `msgpack:"d"`
	Retention time.Duration `msgpack:"r,omitempty"`
	Schedule  string        `msgpack:"s,omitempty"`
}

// Encode returns the value for ReceiptMetadata.
func (r *Receipt) Encode() string {
	b, _ := rpc.Encode(nil, r) // all its fields can be encoded
	return string(b)
}

// ReceiptOf returns the receipt in a call's metadata, or nil if the call delivers no message.
func ReceiptOf(metadata rpc.Metadata) (*Receipt, error) {
	text, ok := metadata[ReceiptMetadata]
	if !ok {
		return nil, nil
	}
	r := new(Receipt)
	if err := rpc.Decode([]byte(text), r); err != nil {
		return nil, rpc.Errorf(rpc.InvalidArgument, "malformed metadata %s: %v", ReceiptMetadata, err)
	}
	return r, nil
}

// Complete returns the update that marks the message as delivered.
func (r *Receipt) Complete(reply []byte) store.Update {
	u := store.Update{ID: r.ID, Seq: r.Seq, From: store.Pending, To: store.Done, Delay: r.Retention}
	if r.Retention > 0 {
		u.Reply = reply
	}
	return u
}
