package builtin

import (
	"context"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/internal/inflight"
	"github.com/meshnode/meshnode/rpc"
)

// Outcome passes the result of a node's leave to the streams of adminrpc.Shutdown.
type Outcome struct {
	streams *inflight.Counter
	isKnown chan struct{} // closed when err is set
	err     error
}

func NewOutcome() *Outcome { return &Outcome{streams: inflight.New(), isKnown: make(chan struct{})} }

// reportTimeout limits the wait for streams whose callers do not read.
const reportTimeout = 250 * time.Millisecond

// Report sets the result, and waits until the streams have sent it. After the drain timeout, nothing else would wait for them.
// Call it at most once.
func (o *Outcome) Report(err error) {
	o.err = err
	close(o.isKnown)
	select {
	case <-o.streams.Close():
	case <-time.After(reportTimeout):
	}
}

func (s *service) leave(ctx context.Context, _ *adminrpc.LeaveRequest) (*adminrpc.LeaveReply, error) {
	s.beginLeave(ctx)
	return &adminrpc.LeaveReply{Node: s.Name}, nil
}

// beginLeave stops the node in the background, because Stop drains in-flight calls, including this one.
func (s *service) beginLeave(ctx context.Context) {
	if info, ok := rpc.InfoFrom(ctx); ok { // also for members, which the audit log skips
		s.Log.Info().Stringer("caller", info.Caller).Str("peer", info.Peer).Msg("leave requested")
	}
	go func() {
		if err := s.Stop(context.Background()); err != nil {
			s.Log.Warn().Err(err).Msg("requested leave failed")
		}
	}()
}

func (s *service) shutdown(ctx context.Context, stream *rpc.ServerStream[adminrpc.ShutdownRequest, adminrpc.ShutdownEvent]) error {
	if s.Outcome.streams.Enter() {
		defer s.Outcome.streams.Leave()
	}
	req, err := stream.Recv()
	if err != nil {
		return err
	}
	if !req.Force && !s.Router.Stopping() {
		if stranded := s.Handoffs.Stranded(); len(stranded) > 0 {
			return rpc.Errorf(rpc.FailedPrecondition, "no other member can take the in-memory state of %s from %s", strings.Join(stranded, ", "), s.Name)
		}
	}
	s.beginLeave(ctx)
	if err := stream.Send(&adminrpc.ShutdownEvent{Type: adminrpc.ShutdownBegun}); err != nil {
		return err
	}
	select {
	case <-s.Outcome.isKnown:
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := s.Outcome.err; err != nil {
		return stream.Send(&adminrpc.ShutdownEvent{Type: adminrpc.ShutdownFailed, Error: err.Error()})
	}
	return stream.Send(&adminrpc.ShutdownEvent{Type: adminrpc.ShutdownDrained, Discarded: s.Handoffs.Holding()})
}
