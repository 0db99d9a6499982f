package handoff

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// How long a received message waits for the membership change that caused it to reach this node. A
// push waits briefly, because it may be the sender that has the older view.
const (
	pushViewWait    = 100 * time.Millisecond
	confirmViewWait = time.Second
)

// arrival is a received copy that the machine has not answered yet.
type arrival struct {
	pieces  [][]byte
	results chan<- Result // of the latest batch that carried it; has room for the answer
}

// Register serves Push and Confirm for the process self. A service without a driver blocks no
// partition and refuses every push.
func (set *Set) Register(r rpc.Registrar, self Process) {
	checkReceiver := func(h *Header) error {
		if h.To != self {
			return rpc.Errorf(rpc.FailedPrecondition, "node %s received a handoff message that is addressed to another process", self.Name)
		}
		return nil
	}
	Confirm.Handle(r, func(ctx context.Context, req *ConfirmRequest) (*ConfirmReply, error) {
		if err := checkReceiver(&req.Header); err != nil {
			return nil, err
		}
		if d := set.Of(wire.ServiceID(req.Header.Service)); d != nil {
			return d.serveConfirm(ctx, req)
		}
		return &ConfirmReply{Digest: req.Digest, Clock: 1}, nil
	})
	Push.Handle(r, func(ctx context.Context, s *rpc.ServerStream[PushRequest, PushReply]) error {
		req, err := s.Recv()
		if err != nil {
			return err
		}
		if info, _ := rpc.InfoFrom(ctx); !info.Caller.Member || info.Caller.Name != req.Header.From.Name {
			return rpc.Errorf(rpc.PermissionDenied, "node %s does not know the sender as the member %.128q", self.Name, req.Header.From.Name)
		}
		if err := checkReceiver(&req.Header); err != nil {
			return err
		}
		if d := set.Of(wire.ServiceID(req.Header.Service)); d != nil {
			return d.servePush(ctx, s, req)
		}
		return s.Send(&PushReply{NoHandoff: true})
	})
}

func (d *Driver) checkRange(partitions ...uint32) error {
	for _, p := range partitions {
		if p >= d.cfg.Partitions {
			return rpc.Errorf(rpc.InvalidArgument, "partition %d of %d", p, d.cfg.Partitions)
		}
	}
	return nil
}

func (d *Driver) serveConfirm(ctx context.Context, req *ConfirmRequest) (*ConfirmReply, error) {
	if err := d.checkRange(req.Partitions...); err != nil {
		return nil, err
	}
	d.awaitView(ctx, confirmViewWait, func(m *machine) bool { return m.view.digest == req.Digest })
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, a := range d.stepLocked(queryReceived{req.Header.From, query{partitions: req.Partitions, since: req.Since}}) {
		if a, ok := a.(sendAnswer); ok {
			return &ConfirmReply{a.digest, a.clock, a.blocked, d.orphans.lastDeparted}, nil
		}
	}
	return nil, rpc.Errorf(rpc.Unavailable, "node %s has stopped", d.cfg.Self.Name)
}

// servePush imports each partition as soon as it is complete, and replies after the last.
func (d *Driver) servePush(ctx context.Context, s *rpc.ServerStream[PushRequest, PushReply], first *PushRequest) error {
	results := make(chan Result, batchPartitions)
	count, err := d.receiveBatch(ctx, s, first, results)
	if err != nil {
		return err
	}
	var reply PushReply
	for range count {
		select {
		case r := <-results:
			reply.Results = append(reply.Results, r)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	d.mu.Lock()
	if err := d.failures[first.Header.From.Name]; err != nil {
		reply.Error = fmt.Sprintf("%.*s", maxErrorBytes, err)
	}
	d.mu.Unlock()
	reply.Awaited = d.gate.awaited()
	reply.Awaited = reply.Awaited[:min(len(reply.Awaited), batchPartitions*maxBatches)]
	return s.Send(&reply)
}

// receiveBatch gives the machine the partitions of a stream, and returns how many there were.
func (d *Driver) receiveBatch(ctx context.Context, s *rpc.ServerStream[PushRequest, PushReply], req *PushRequest, results chan<- Result) (count int, err error) {
	from := req.Header.From
	var partial *Chunk // the latest chunk of a partition that has more
	var pieces [][]byte
	for ; err == nil; req, err = s.Recv() {
		for _, c := range req.Chunks {
			if partial != nil && (c.Partition != partial.Partition || c.Transfer != partial.Transfer) || c.Transfer == 0 || count == batchPartitions {
				return 0, rpc.Errorf(rpc.InvalidArgument, "malformed batch at partition %d", c.Partition)
			}
			if err := d.checkRange(c.Partition); err != nil {
				return 0, err
			}
			if partial == nil {
				pieces = nil
			}
			pieces = append(pieces, c.Data)
			if partial = nil; c.More {
				partial = new(c)
				continue
			}
			if count++; count == 1 {
				d.awaitView(ctx, pushViewWait, func(m *machine) bool { return m.owns(c.Partition) })
			}
			t := transfer{from, c.Partition, c.Transfer}
			d.mu.Lock()
			d.arrivals[t] = &arrival{pieces, results}
			d.stepLocked(copyReceived{t})
			d.mu.Unlock()
		}
	}
	if err != io.EOF {
		return 0, err
	}
	return count, nil
}
