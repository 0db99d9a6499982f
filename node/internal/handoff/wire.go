package handoff

import "github.com/meshnode/meshnode/rpc"

// The methods that members call on each other.
var (
	// Push carries a batch of partitions to their owner. The reply follows the last import.
	Push = rpc.NewStream[PushRequest, PushReply]("mesh.HandoffPush", rpc.Requires(rpc.RoleAdmin))
	// Confirm asks a member whether it holds partitions.
	Confirm = rpc.NewMethod[ConfirmRequest, ConfirmReply]("mesh.HandoffConfirm", rpc.Idempotent(), rpc.Requires(rpc.RoleAdmin))
)

// Limits of a batch and of its messages. The partition that reaches batchBytes is a batch's last.
const (
	batchPartitions = 512
	batchBytes      = 256 << 10
	pieceBytes      = 56 << 10 // of the state in one Chunk
	messageBytes    = 62 << 10 // limit of the chunks in one message, so that it fits into one frame and into MinBody
	chunkOverhead   = 32       // bytes that encode a Chunk, besides its data
	maxErrorBytes   = 1 << 10
)

// MinBody returns the smallest limit on the size of messages that the protocol works with, in
// bytes.
func MinBody(partitions uint32) int {
	if partitions <= 1<<14 {
		return 64 << 10
	}
	return 5*int(partitions) + 1<<10 // a query may list all partitions
}

// Header names the service, the sending process and the intended receiver.
type Header struct {
	Service string  `json:"service"`
	From    Process `json:"from"`
	To      Process `json:"to"`
}

// PushRequest is one message of a batch. The chunks of a partition follow each other.
type PushRequest struct {
	Header Header  `json:"header"`
	Chunks []Chunk `json:"chunks"`
}

// Chunk is a part of one partition's state.
type Chunk struct {
	Partition uint32 `json:"p"`
	Transfer  uint64 `json:"t"`
	Data      []byte `json:"d,omitempty"`
	More      bool   `json:"m,omitempty"` // another chunk of the partition follows
}

// PushReply has the receiver's final decisions.
type PushReply struct {
	Results []Result `json:"results"`
	// NoHandoff refuses the whole batch, because the receiver has no handoff for the service.
	NoHandoff bool     `json:"no_handoff,omitempty"`
	Awaited   []uint32 `json:"awaited,omitempty"` // partitions that calls wait for; send them first
	Error     string   `json:"error,omitempty"`   // why the latest import from the sender has failed
}

type Result struct {
	Partition uint32 `json:"p"`
	Accepted  bool   `json:"a,omitempty"`
}

// ConfirmRequest asks a member which of Partitions it may hold. See query for Since.
type ConfirmRequest struct {
	Header     Header   `json:"header"`
	Digest     uint64   `json:"digest"` // of the sender's view
	Partitions []uint32 `json:"partitions"`
	Since      uint64   `json:"since"`
}

// ConfirmReply lists the partitions that the member cannot rule out holding. See answer.
type ConfirmReply struct {
	Digest  uint64   `json:"digest"`
	Clock   uint64   `json:"clock"`
	Blocked []uint32 `json:"blocked"`
	// LastDeparted is the latest member that has left the service, if any. It tells a new process that a missing partition had a state.
	LastDeparted string `json:"last_departed,omitempty"`
}
