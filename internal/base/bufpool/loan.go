package bufpool

import "bytes"

// maxReusedLoan is the length in bytes of the longest Loan whose memory its stream reuses.
const maxReusedLoan = 64 << 10

// Loan is a message that a stream has received. A short one is valid until the stream's next one. A longer one is a pooled
// slice that its receiver owns, so that a stream holds no large buffer between messages.
type Loan []byte

// IsOwned reports whether the receiver owns the memory.
func (l Loan) IsOwned() bool { return len(l) > maxReusedLoan }

// Release ends the use of the message.
func (l Loan) Release() {
	if l.IsOwned() {
		Put(l)
	}
}

// Keep returns a copy of the message, and releases it.
func (l Loan) Keep() []byte {
	defer l.Release()
	return bytes.Clone(l)
}
