package outbox

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/rpc"
)

// headerKey is the metadata key under which a delivery identifies its durable call.
const headerKey = execution.DurableKey

const headerVersion = 1

// header is what the receiver must know about a durable call.
type header struct {
	id      string
	hash    hash
	expires time.Time
	attempt uint64 // counted from 1 since the sender's start
	alone   bool   // processes crashed with it: it must end soon, because other such calls wait for it
}

// text returns the metadata value. It consists of the version, the attempt, 1 if the call is made
// alone or else 0, the expiry in Unix milliseconds, the hash, and the ID, which extends to the end.
func (h *header) text() string {
	b := make([]byte, 0, 48+len(h.id))
	b = append(b, headerVersion)
	b = binary.AppendUvarint(b, h.attempt)
	if h.alone {
		b = append(b, 1)
	} else {
		b = append(b, 0)
	}
	b = binary.AppendVarint(b, h.expires.UnixMilli())
	b = append(b, h.hash[:]...)
	return string(append(b, h.id...))
}

// IDFrom returns the ID of the durable call that a handler serves, given the handler's context. The
// ID is the same each time the call arrives, whichever way the handler is registered. A handler can
// use it to make its effects elsewhere happen only once. durable is false for an ordinary call.
func IDFrom(ctx context.Context) (id string, durable bool) {
	info, ok := rpc.InfoFrom(ctx)
	if !ok {
		return "", false
	}
	h, durable, err := headerOf(info)
	if !durable || err != nil {
		return "", false
	}
	return h.id, true
}

// headerOf returns the header of the call that a handler serves. durable is false for an ordinary
// call.
func headerOf(info *rpc.Info) (h header, durable bool, err error) {
	text, ok := info.Metadata[headerKey]
	if !ok {
		return h, false, nil
	}
	if info.Peer == "" { // only nodes deliver durable calls; a client could use the ID of another's call
		return h, true, rpc.Errorf(rpc.PermissionDenied, "the metadata %s is the outbox's own: enqueue the call", headerKey)
	}
	d := reader{b: []byte(text)}
	if v := d.take(1); v != nil && v[0] != headerVersion {
		// Unimplemented, not InvalidArgument, because an upgrade of this node may change that.
		return h, true, rpc.Errorf(rpc.Unimplemented, "a durable call of version %d; the node that was called knows %d", v[0], headerVersion)
	}
	h.attempt = d.uint()
	h.alone = d.uint() != 0
	h.expires = time.UnixMilli(d.int())
	copy(h.hash[:], d.take(len(h.hash)))
	h.id = string(d.b)
	if d.bad || h.id == "" || len(h.id) > rpcspec.MaxID {
		return h, true, rpc.Errorf(rpc.InvalidArgument, "the metadata %s of a durable call cannot be read", headerKey)
	}
	return h, true, nil
}
