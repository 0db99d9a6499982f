package outbox

import (
	"context"

	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/rpc"
)

// The methods that boxes call on each other when partitions change owners. Where finds out which
// node holds a partition. Fetch moves partitions, in as many calls as necessary: each reply is
// bounded, and the next request says which partitions have reached the caller's disk. Refuse makes
// a box promise not to take a partition that was being handed to it.
var (
	whereMethod  = rpc.NewMethod[whereRequest, whereReply]("outbox.Where", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
	fetchMethod  = rpc.NewMethod[fetchRequest, fetchReply]("outbox.Fetch", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
	refuseMethod = rpc.NewMethod[moving, refuseReply]("outbox.Refuse", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))
)

type (
	// whereRequest asks about partitions that From wants to hold.
	whereRequest struct {
		From       string   `json:"from"`
		Partitions []uint64 `json:"partitions"`
	}
	// whereReply has an answer for each partition that the box knows anything about.
	whereReply struct {
		Answers []whereAnswer `json:"answers"`
		// Known are the nodes known to have boxes.
		Known []string `json:"known"`
	}
	whereAnswer struct {
		Partition uint64     `json:"partition"`
		State     whereState `json:"state"`
		Epoch     uint64     `json:"epoch"`
		To        string     `json:"to,omitempty"` // the node that gets the partition, or got it
	}
	whereState uint8

	// moving is a partition with the epoch under which its next holder has it.
	moving struct {
		Partition uint64 `json:"partition"`
		Epoch     uint64 `json:"epoch"`
	}
	// refuseReply reports whether the partition is already here. Otherwise it was refused.
	refuseReply struct {
		Here bool `json:"here"`
	}

	// fetchRequest asks for partitions, and lists earlier ones that are now on the caller's disk.
	fetchRequest struct {
		From       string   `json:"from"`
		Partitions []uint64 `json:"partitions"`
		After      []byte   `json:"after,omitempty"` // where to continue in the first partition; see statestore.Chunk.Next
		Have       []moving `json:"have,omitempty"`
	}
	// fetchReply has a part of what was requested. Partitions in neither list follow later.
	fetchReply struct {
		Chunks  []chunk  `json:"chunks"`
		Refused []uint64 `json:"refused"` // not here, or not owned by the caller according to this node's table: ask all nodes again
	}
	chunk struct {
		moving
		Chunk statestore.Chunk `json:"chunk"`
	}
)

// The states in which a box can know a partition. If it knows nothing, it does not answer.
const (
	whereHeld       whereState = iota + 1 // the partition is held here
	whereOffered                          // it is on its way to a node, and can go to another one if that node refuses it
	whereWanted                           // this node is looking for it as well
	whereHandedOver                       // it was here and has moved on
)

const (
	chunkBytes = 1 << 20 // approximate size of one reply
	fetchMost  = 256     // partitions handed over at a time; nobody can serve them until they have arrived
)

// member checks that a request comes from the member that it names, and not from anyone for whom
// that member relays a call. Only members may change where partitions are held. An empty name
// accepts any member.
func member(ctx context.Context, name string) error {
	if info, ok := rpc.InfoFrom(ctx); !ok || !info.Caller.Member || name != "" && info.Caller.Name != name {
		return rpc.Errorf(rpc.PermissionDenied, "only a member may ask this, and for itself alone")
	}
	return nil
}
