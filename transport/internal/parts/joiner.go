package parts

import "github.com/meshnode/meshnode/internal/base/bufpool"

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

// Add adds a part, and returns the message if that is complete. Unless the caller owns it, the message is part itself, or
// is valid until the next call of Add or Release.
func (j *Joiner) Add(part []byte, more bool) (msg bufpool.Loan, isComplete bool) {
	if !j.isPartial {
		j.Release()
		if !more && !bufpool.Loan(part).IsOwned() {
			return part, true
		}
		j.message = bufpool.GetLikely(j.lastLength)
	}
	j.message = append(bufpool.Grow(j.message, len(part)), part...)
	j.isPartial = more
	if more {
		return nil, false
	}
	msg = j.message
	j.lastLength = len(msg)
	if msg.IsOwned() {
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
