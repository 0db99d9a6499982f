package builtin

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/replica"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/rpc"
)

// The frame of a call is: u64 store, u64 epoch, an unused byte that is 0, u64 replica.Clock.Stamp, u64 id and u64 term of a
// replica.TermProof, a byte with replica.Sender.Format, and the state.Request.
const (
	epochOffset     = 8
	stampOffset     = 17
	termProofOffset = 25
	formatOffset    = 41
	frameHeader     = 42
)

func (s *Store) newFrame(to route, request []byte) []byte {
	frame := make([]byte, frameHeader, frameHeader+len(request))
	binary.LittleEndian.PutUint64(frame, to.Store)
	binary.LittleEndian.PutUint64(frame[epochOffset:], to.Epoch)
	binary.LittleEndian.PutUint64(frame[stampOffset:], s.clock.Stamp())
	if r := s.dir.current(); r != nil && r.Status().Group == to.Group {
		proof := r.TermProof()
		binary.LittleEndian.PutUint64(frame[termProofOffset:], proof.ID)
		binary.LittleEndian.PutUint64(frame[termProofOffset+8:], proof.Term)
	}
	return append(frame, request...)
}

// termProofOf returns the term proof in a frame that acceptFrame has accepted.
func termProofOf(frame []byte) replica.TermProof {
	return replica.TermProof{ID: binary.LittleEndian.Uint64(frame[termProofOffset:]), Term: binary.LittleEndian.Uint64(frame[termProofOffset+8:])}
}

// acceptFrame parses a frame, and merges its sender's clock. So a node that has kept running restores
// store time before its first request, after all voters have restarted.
func (s *Store) acceptFrame(frame []byte) (group replica.Group, request []byte, err error) {
	if len(frame) < frameHeader {
		return group, nil, state.ErrMalformed
	}
	group = replica.Group{Store: binary.LittleEndian.Uint64(frame), Epoch: binary.LittleEndian.Uint64(frame[epochOffset:])}
	if known, _ := s.locator.known(); known.Group == group {
		s.clock.Merge(binary.LittleEndian.Uint64(frame[stampOffset:]))
	}
	return group, frame[frameHeader:], nil
}

// The last byte of a reply is its kind, which determines the payload before it. Only with replyOK has
// the request had an effect.
const (
	replyOK        = iota // a state.Reply
	replyNotLeader        // nothing
	replyRefused          // the reason
	replyTooLarge         // nothing; the request is a read that must use a stream
	replyFull             // nothing
	replySplit            // nothing
	replyDamaged          // nothing
	replyTooOld           // nothing
)

var errTooLarge = errors.New("the reply needs a stream")

// refusal is the reason why the leader rejects a request until an operator acts.
type refusal string

func (r refusal) Error() string { return string(r) }

func encodeReply(reply []byte, err error) ([]byte, error) {
	if reason, ok := errors.AsType[refusal](err); ok {
		return append([]byte(reason), replyRefused), nil
	}
	switch {
	case errors.Is(err, replica.ErrNotLeader):
		return []byte{replyNotLeader}, nil
	case errors.Is(err, replica.ErrFull):
		return []byte{replyFull}, nil
	case errors.Is(err, replica.ErrSplit):
		return []byte{replySplit}, nil
	case errors.Is(err, replica.ErrDamaged):
		return []byte{replyDamaged}, nil
	case errors.Is(err, replica.ErrTooOld):
		return []byte{replyTooOld}, nil
	case err != nil:
		return nil, err
	}
	return append(reply, replyOK), nil
}

func decodeReply(reply []byte, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	if last := len(reply) - 1; last >= 0 {
		switch reply[last] {
		case replyOK:
			return reply[:last], nil
		case replyNotLeader:
			return nil, replica.ErrNotLeader
		case replyRefused:
			return nil, refusal(reply[:last])
		case replyFull:
			return nil, replica.ErrFull
		case replySplit:
			return nil, replica.ErrSplit
		case replyDamaged:
			return nil, replica.ErrDamaged
		case replyTooOld:
			return nil, replica.ErrTooOld
		case replyTooLarge:
			return nil, errTooLarge
		}
	}
	return nil, state.ErrMalformed
}

// execute executes a request on this node's replica.
func (s *Store) execute(ctx context.Context, group replica.Group, request []byte, from replica.Sender) ([]byte, error) {
	r := s.dir.current()
	if r == nil || r.Status().Group != group {
		return nil, replica.ErrNotLeader
	}
	if s.isSplitBrain() {
		return nil, errSplitBrain
	}
	reply, err := r.Execute(ctx, request, from)
	if errors.Is(err, replica.ErrDamaged) && !s.quorumNeedsDamaged.Load() {
		return nil, replica.ErrNotLeader // A whole voter is about to lead.
	}
	if errors.Is(err, replica.ErrTooFewVoters) {
		return nil, refusal(tooFewVoters(r.Status(), s.cfg.Replicas))
	}
	return reply, err
}

func tooFewVoters(status *replica.Status, want int) string {
	return fmt.Sprintf("the store has %d of %d replicas, and rejects writes until all exist; start more nodes with a data directory, or lower --store-replicas",
		status.Config.Voters(), want)
}

// executeFrame returns the encoded reply to the frame of a call.
func (s *Store) executeFrame(ctx context.Context, frame []byte) ([]byte, error) {
	group, request, err := s.acceptFrame(frame)
	if err != nil {
		return nil, err
	}
	if state.OpOf(request).IsInternal() {
		return nil, state.ErrMalformed
	}
	return encodeReply(s.execute(ctx, group, request, replica.Sender{TermProof: termProofOf(frame), Format: int(frame[formatOffset])}))
}

func (s *Store) serveCall(ctx context.Context, _ string, frame *[]byte) (*[]byte, error) {
	reply, err := s.executeFrame(ctx, *frame)
	if len(reply) > s.mesh.maxBody && state.OpOf((*frame)[frameHeader:]).IsRead() {
		reply = []byte{replyTooLarge}
	}
	return &reply, err
}

func (s *Store) serveLargeCall(ctx context.Context, _ string, b blobs) error {
	frame, err := b.recv()
	if err != nil {
		return err
	}
	reply, err := s.executeFrame(ctx, frame)
	if err != nil {
		return err
	}
	return b.send(reply)
}

// serveExport sends a reply without content, and then the chunks of the export.
func (s *Store) serveExport(ctx context.Context, _ string, b blobs) error {
	frame, err := b.recv()
	if err != nil {
		return err
	}
	group, query, err := s.acceptFrame(frame)
	if err != nil {
		return err
	}
	r := s.dir.current() // a backup also works during a split brain
	if r == nil || r.Status().Group != group {
		return b.send([]byte{replyNotLeader})
	}
	ctx, release := context.WithCancel(ctx)
	defer release()
	snapshot, err := r.Snapshot(ctx)
	if err != nil {
		return b.send([]byte{replyNotLeader})
	}
	if err := b.send([]byte{replyOK}); err != nil {
		return err
	}
	err = state.Export(snapshot, query, r.Yielding(), b.send)
	r.ReportDamage(err)
	return err
}

// acceptPacket parses a packet, and returns the replica that it is for, or nil if that does not run
// here. A packet for the id that this node has proposed makes it join as a learner.
func (s *Store) acceptPacket(from string, data []byte) (*replica.Replica, replica.Packet, error) {
	p, err := replica.ParsePacket(from, data)
	if err != nil || s.dir == nil {
		return nil, p, err
	}
	if r := s.dir.current(); r != nil && r.Status().Identity == p.To {
		return r, p, nil
	}
	if s.locator.current().Group == p.To.Group {
		s.dir.join(p.To)
	}
	return nil, p, nil
}

func (s *Store) serveRaft(_ context.Context, from string, data *[]byte) (*struct{}, error) {
	r, p, err := s.acceptPacket(from, *data)
	if r != nil {
		r.Receive(p)
	}
	return nil, err
}

func (s *Store) serveLargeRaft(ctx context.Context, from string, b blobs) error {
	data, err := b.recv()
	if err == nil {
		_, err = s.serveRaft(ctx, from, &data)
	}
	return err
}

func (s *Store) serveSnapshot(ctx context.Context, from string, b blobs) error {
	data, err := b.recv()
	if err != nil {
		return err
	}
	r, p, err := s.acceptPacket(from, data)
	if err != nil {
		return err
	}
	if r == nil {
		return rpc.Errorf(rpc.Unavailable, "the replica does not run on this node")
	}
	return r.ReceiveSnapshot(ctx, p, b.recv)
}
