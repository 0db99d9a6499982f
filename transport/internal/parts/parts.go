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

// headSize is the size of the header that Append writes, in bytes.
const headSize = 4

// Largest returns the size, in bytes, of the longest part that the windows allow.
func Largest(window, connWindow int64) int {
	return int(min(window, connWindow, 2*(wire.Chunk+Cost)))/2 - Cost
}

// Size returns the bytes that a part takes in a queue.
func Size(part []byte) int { return headSize + len(part) }

// Append appends a part to a queue of parts. Its header holds its length and whether more parts of
// the message follow.
func Append(queue, part []byte, more bool) []byte {
	return append(binary.LittleEndian.AppendUint32(queue, headOf(len(part), more)), part...)
}

// InPlace returns a queue with one part, the last length bytes of frame. It overwrites the end of the frame's header.
func InPlace(frame []byte, length int, more bool) []byte {
	queue := frame[len(frame)-length-headSize:]
	binary.LittleEndian.PutUint32(queue, headOf(length, more))
	return queue
}

func headOf(length int, more bool) uint32 {
	head := uint32(length) << 1
	if more {
		head |= 1
	}
	return head
}

// Cut returns the first part of a queue, and the rest of the queue. The queue must not be empty.
func Cut(queue []byte) (part []byte, more bool, rest []byte) {
	head := binary.LittleEndian.Uint32(queue)
	end := headSize + int(head>>1)
	return queue[headSize:end], head&1 != 0, queue[end:]
}
