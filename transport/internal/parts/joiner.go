package parts

import (
	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/transport/wire"
)

// Joiner joins the parts of a stream's messages. The zero value is ready.
type Joiner struct {
	message    []byte // pooled
	isPartial  bool
	lastLength int // of the latest message that had several parts; the next is probably as long
}

// IsPartial reports whether a message is incomplete.
func (j *Joiner) IsPartial() bool { return j.isPartial }

// Len returns the length so far of the incomplete message.
func (j *Joiner) Len() int {
	if !j.isPartial {
		return 0
	}
	return len(j.message)
}

// Add adds a part, and returns the message if that is complete. A message of more than wire.Chunk bytes is a pooled slice
// that the caller owns. A shorter one is part itself, or is valid until the next call of Add or Release.
func (j *Joiner) Add(part []byte, more bool) (msg []byte, isComplete bool) {
	if !j.isPartial {
		if j.Release(); !more && len(part) <= wire.Chunk {
			return part, true
		}
		j.message = bufpool.Get(j.lastLength)
	}
	j.message = append(bufpool.Grow(j.message, len(part)), part...)
	if j.isPartial = more; more {
		return nil, false
	}
	msg = j.message
	if j.lastLength = len(msg); len(msg) > wire.Chunk {
		j.message = nil
	}
	return msg, true
}

// Release frees the latest message, unless it is incomplete.
func (j *Joiner) Release() {
	if !j.isPartial && j.message != nil {
		bufpool.Put(j.message)
		j.message = nil
	}
}

// Discard leaves the buffer to the garbage collector, because the latest message may still be in use.
func (j *Joiner) Discard() { j.message = nil }
