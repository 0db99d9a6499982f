package replica

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
	"google.golang.org/protobuf/proto"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/disk"
)

// Network carries packets to the replicas on other nodes. It may lose them.
type Network interface {
	// Send passes a packet to Receive on a node.
	Send(ctx context.Context, node string, packet []byte) error
	// SendSnapshot passes a packet and the chunks that dump sends to ReceiveSnapshot on a node, and
	// returns its error.
	SendSnapshot(ctx context.Context, node string, packet []byte, dump func(send func(chunk []byte) error) error) error
}

// Packet holds Raft messages for one replica. It is encoded as: u64 store, u64 epoch, u64 Clock.Stamp,
// a byte that is 1 if the sender lacks space, and a raftpb.Message whose Responses are the messages.
type Packet struct {
	From       string // the sending node
	To         Identity
	messages   []*raftpb.Message // not empty
	stamp      uint64
	lacksSpace bool
}

// The offsets of a packet's fields after the store, and the size of its header.
const (
	epochOffset      = 8
	stampOffset      = 16
	lacksSpaceOffset = 24
	packetHeader     = 25
)

func (r *Replica) encodePacket(messages ...*raftpb.Message) []byte {
	b := binary.LittleEndian.AppendUint64(nil, r.id.Store)
	b = binary.LittleEndian.AppendUint64(b, r.id.Epoch)
	b = binary.LittleEndian.AppendUint64(b, r.cfg.Clock.Stamp())
	var lacksSpace byte
	if s := r.Status(); s.LowSpace || s.Deleted {
		lacksSpace = 1
	}
	b = append(b, lacksSpace)
	b, _ = proto.MarshalOptions{}.MarshalAppend(b, &raftpb.Message{Responses: messages}) // It has no required fields.
	return b
}

// ParsePacket decodes a packet from a node. It does not retain data.
func ParsePacket(from string, data []byte) (Packet, error) {
	if len(data) < packetHeader {
		return Packet{}, state.ErrMalformed
	}
	var all raftpb.Message
	err := proto.UnmarshalOptions{RecursionLimit: 8}.Unmarshal(data[packetHeader:], &all)
	if err != nil || len(all.Responses) == 0 {
		return Packet{}, state.ErrMalformed
	}

	to := all.Responses[0].GetTo()
	for _, m := range all.Responses {
		sender := m.GetFrom()
		fromOtherReplica := sender != raft.None && sender != to && !raft.IsLocalMsgTarget(sender)
		if !fromOtherReplica || m.GetTo() != to || m.GetTerm() == 0 {
			return Packet{}, state.ErrMalformed
		}
	}

	group := Group{Store: binary.LittleEndian.Uint64(data), Epoch: binary.LittleEndian.Uint64(data[epochOffset:])}
	return Packet{
		From:       from,
		To:         Identity{Group: group, ID: to},
		messages:   all.Responses,
		stamp:      binary.LittleEndian.Uint64(data[stampOffset:]),
		lacksSpace: data[lacksSpaceOffset] == 1,
	}, nil
}

// Receive queues a packet for this replica. It drops the packet instead of blocking.
func (r *Replica) Receive(p Packet) {
	r.cfg.Clock.Merge(p.stamp)
	select {
	case r.inbox <- p:
	default:
	}
}

func (r *Replica) step(in Packet) error {
	for _, m := range in.messages {
		p := r.peer(m.GetFrom(), in.From)
		p.lacksSpace = in.lacksSpace
		switch m.GetType() {
		case raftpb.MsgAppResp, raftpb.MsgHeartbeatResp:
			p.lastResponse = time.Now()
		case raftpb.MsgHeartbeat: // its Commit is at most what this replica has acknowledged
			r.leaderContact = time.Now()
			if m.GetTerm() >= r.hard.GetTerm() && m.GetCommit() > r.lastIndex() {
				return fmt.Errorf("%w: the log ends at %d, but this replica has acknowledged %d",
					disk.ErrCorrupt, r.lastIndex(), m.GetCommit())
			}
		case raftpb.MsgApp:
			r.leaderContact = time.Now()
			if r.isMemtableFull() {
				r.deferred = append(r.deferred[:min(len(r.deferred), maxDeferred-1)], m)
				continue
			}
		case raftpb.MsgPreVote, raftpb.MsgPreVoteResp, raftpb.MsgVote, raftpb.MsgVoteResp, raftpb.MsgTimeoutNow:
		default: // local messages, proposals and reads are not accepted; snapshots use ReceiveSnapshot
			continue
		}
		_ = r.node.Step(m) // fails only for a sender that was removed
	}
	return nil
}

// maxDeferred limits Replica.deferred. The latest append is always kept, because a gap before it makes the
// leader send the others again at once, instead of after the next heartbeat.
const maxDeferred = 32

func (r *Replica) stepDeferred() {
	if r.isMemtableFull() {
		return
	}
	for _, m := range r.deferred {
		_ = r.node.Step(m) // fails only for a sender that was removed
	}
	r.deferred = nil
}

// peer is another replica: a member of the configuration, or a recent sender.
type peer struct {
	node string
	// Appends have their own queue, so that a large one does not delay the heartbeats.
	appends    chan *raftpb.Message
	others     chan *raftpb.Message
	lastAppend atomic.Pointer[raftpb.Message] // the latest with entries, until it has been sent
	unneeded   atomic.Bool                    // see markUnneeded
	sendNow    chan struct{}                  // ends gather

	lacksSpace   bool // as of its latest packet
	stop         context.CancelFunc
	lastResponse time.Time // or when the peer was added, or this replica became the leader
}

const (
	// maxPeers is the number of peers at which those that are not members are dropped.
	maxPeers = 32
	// maxQueuedMessages is the capacity of each queue of a peer.
	maxQueuedMessages = 512
)

// peer returns the peer with the given id. If it is new, it is on the given node.
func (r *Replica) peer(id uint64, node string) *peer {
	if p := r.peers[id]; p != nil {
		return p
	}
	for other, p := range r.peers {
		if _, member := r.applied.Config.Member(other); !member && len(r.peers) >= maxPeers {
			p.stop()
			delete(r.peers, other)
		}
	}
	ctx, stop := context.WithCancel(r.ctx)
	p := &peer{
		node:         node,
		appends:      make(chan *raftpb.Message, maxQueuedMessages),
		others:       make(chan *raftpb.Message, maxQueuedMessages),
		sendNow:      make(chan struct{}, 1),
		stop:         stop,
		lastResponse: time.Now(),
	}
	r.peers[id] = p
	r.workers.Go(func() { r.sendQueued(ctx, id, p, p.appends) })
	r.workers.Go(func() { r.sendQueued(ctx, id, p, p.others) })
	return p
}

// enqueue queues a message, or drops it if the queue is full. Raft then sends it again.
func (p *peer) enqueue(m *raftpb.Message) {
	queue := p.others
	if m.GetType() == raftpb.MsgApp {
		queue = p.appends
	}
	if len(queue) == cap(queue) {
		return
	}
	if len(m.Entries) > 0 {
		// While it probes, Raft repeats an append at each heartbeat, however long that takes to send.
		last := p.lastAppend.Load()
		repeated := last != nil && last.GetTerm() == m.GetTerm() && last.GetIndex() == m.GetIndex()
		if repeated {
			return
		}
		p.lastAppend.Store(m)
	}
	queue <- m
	if p.unneeded.Load() && isLarge(m) {
		pause.Wake(p.sendNow)
	}
}

// phase is when a message may be sent, relative to the sync of the log.
type phase uint8

const (
	beforeSync phase = iota
	afterSync
)

// phaseOf returns beforeSync only for a leader's appends and heartbeats, which promise nothing about its own log.
func phaseOf(kind raftpb.MessageType) phase {
	if kind == raftpb.MsgApp || kind == raftpb.MsgHeartbeat {
		return beforeSync
	}
	return afterSync
}

// send sends those of the messages that belong to a phase.
func (r *Replica) send(messages []*raftpb.Message, now phase) {
	for _, m := range messages {
		kind := m.GetType()
		if phaseOf(kind) != now {
			continue
		}
		member, ok := r.applied.Config.Member(m.GetTo())
		if !ok && r.peers[m.GetTo()] == nil {
			continue
		}
		p := r.peer(m.GetTo(), member.Node)
		if kind != raftpb.MsgSnap {
			p.enqueue(m)
		} else if r.isLeading() && ok {
			r.sendSnapshot(m, p.node)
		}
	}
}

// withoutCommitNotices returns the messages of rd, except for the empty appends that only announce the commit of
// requests. With their responses, they would be half of all messages. Followers answer no reads, so they can
// wait for the next append or heartbeat.
func (r *Replica) withoutCommitNotices(rd *raft.Ready) []*raftpb.Message {
	isOther := func(e *raftpb.Entry) bool {
		p, isProposal := parseProposal(e)
		return !isProposal || state.OpOf(p.request) == state.Compare
	}
	if !r.isLeading() || len(rd.CommittedEntries) == 0 || slices.ContainsFunc(rd.CommittedEntries, isOther) {
		return rd.Messages
	}
	messages := slices.Clone(rd.Messages)
	r.node.WithProgress(func(id uint64, _ raft.ProgressType, pr tracker.Progress) {
		if pr.State == tracker.StateReplicate && !pr.IsPaused() { // otherwise an empty append probes for a loss
			messages = slices.DeleteFunc(messages, func(m *raftpb.Message) bool {
				return m.GetTo() == id && m.GetType() == raftpb.MsgApp && len(m.Entries) == 0
			})
		}
	})
	return messages
}

// packetBytes is the total size of messages at which sendQueued starts another packet.
const packetBytes = 1 << 20

// sendQueued sends the messages of one queue until ctx is done. Queued messages share a packet.
func (r *Replica) sendQueued(ctx context.Context, id uint64, p *peer, queue <-chan *raftpb.Message) {
	for {
		var messages []*raftpb.Message
		select {
		case <-ctx.Done():
			return
		case m := <-queue:
			messages = append(messages, m)
		}
		p.gather(ctx, messages[0])
		size := 0
		for len(queue) > 0 {
			size += proto.Size(messages[len(messages)-1])
			if size >= packetBytes {
				break
			}
			messages = append(messages, <-queue)
		}

		err := r.cfg.Network.Send(ctx, p.node, r.encodePacket(messages...))
		for err != nil && len(queue) > 0 { // drop the queued messages, which are stale by now
			messages = append(messages, <-queue)
		}
		for _, m := range messages {
			p.lastAppend.CompareAndSwap(m, nil)
		}
		if err != nil {
			_ = r.submit(ctx, func() error {
				r.node.ReportUnreachable(id)
				return nil
			})
		}
	}
}
