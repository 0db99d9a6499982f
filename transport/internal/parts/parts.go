// Package parts divides the messages of a stream into parts that fit its flow-control window, and
// buffers received parts. Streams on a connection and in-process pipes share it, so that they
// behave alike.
package parts

import (
	"encoding/binary"

	"github.com/meshnode/meshnode/transport/wire"
)

// Cost is the credit that each part uses in addition to its length, in bytes.
const Cost = 32

// MaxRetained is the largest reassembly buffer that a stream keeps between messages, in bytes.
const MaxRetained = 256 << 10

// headSize is the size of the header that Append writes, in bytes.
const headSize = 4

// Largest returns the size, in bytes, of the longest part that the windows allow.
func Largest(window, connWindow int64) int {
	return int(min(window, connWindow, 2*(wire.Chunk+Cost)))/2 - Cost
}

// Append appends a part to a queue of parts. Its header holds its length and whether more parts of
// the message follow.
func Append(queue, part []byte, more bool) []byte {
	head := uint32(len(part)) << 1
	if more {
		head |= 1
	}
	return append(binary.LittleEndian.AppendUint32(queue, head), part...)
}

// Cut returns the first part of a queue, and the rest of the queue. The queue must not be empty.
func Cut(queue []byte) (part []byte, more bool, rest []byte) {
	head := binary.LittleEndian.Uint32(queue)
	end := headSize + int(head>>1)
	return queue[headSize:end], head&1 != 0, queue[end:]
}
