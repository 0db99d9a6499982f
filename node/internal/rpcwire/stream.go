package rpcwire

import (
	"context"
	"errors"
	"io"

	"github.com/meshnode/meshnode/internal/base/bufpool"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
	"github.com/meshnode/meshnode/transport/pipe"
)

// LeavesCallReserve returns that field of mux.Request for a stream. The mesh's own streams may use the reserve.
func LeavesCallReserve(spec *rpc.Spec) bool { return spec.Service() != MeshService }

// LocalStream returns the caller's side of a stream that this node serves.
func LocalStream(p *pipe.Pipe, spec *rpc.Spec) rpc.RawStream {
	return &clientStream{spec: spec, rawStream: p.Caller(), status: p.Status}
}

// MeshService is the service of the built-in methods.
const MeshService = "mesh"

// clientStream is the caller's side of a local or remote stream.
type clientStream struct {
	spec *rpc.Spec
	rawStream
	status func() error // returns the handler's final error; valid after io.EOF
}

// rawStream is a *mux.Stream or the caller's side of a pipe.Pipe.
type rawStream interface {
	Send(msg []byte) error
	Recv() ([]byte, error)
	CloseSend() error
	Close()
	MaxMessage() int
}

func (s *clientStream) Send(msg []byte) error {
	return brokenStream(s.spec, SendError(s.rawStream.Send(msg)))
}

// brokenStream applies MarkOutcomeUnknown to the error of a stream that failed in the transport
// rather than in its handler.
func brokenStream(spec *rpc.Spec, err error) error {
	if e, ok := err.(*rpc.Error); ok {
		return MarkOutcomeUnknown(spec, e)
	}
	return err
}

func (s *clientStream) Recv() ([]byte, error) {
	msg, err := s.RecvBorrowed()
	return msg.Keep(), err
}

// RecvBorrowed implements rpcstate.Borrower.
func (s *clientStream) RecvBorrowed() (bufpool.Loan, error) {
	msg, err := s.rawStream.Recv()
	if err != io.EOF {
		return msg, brokenStream(s.spec, RecvError(err))
	}
	if err := s.status(); err != nil {
		return nil, err
	}
	return nil, io.EOF
}

// RemoteStream returns the caller's side of a stream that a peer serves.
func RemoteStream(s *mux.Stream, spec *rpc.Spec) rpc.RawStream {
	return &clientStream{spec: spec, rawStream: s, status: func() error {
		status, err := s.Status()
		switch {
		case err != nil:
			return brokenStream(spec, RecvError(err))
		case status.Code != mux.CodeOK:
			return ErrorOf(status)
		}
		return nil
	}}
}

// SendError converts the error of a transport stream's Send to an *rpc.Error, or to io.EOF if the
// stream is closed.
func SendError(err error) error {
	switch err {
	case nil:
		return nil
	case transport.ErrStreamEnded:
		return io.EOF
	case transport.ErrSendClosed:
		return rpc.Errorf(rpc.FailedPrecondition, "Send called after CloseSend")
	}
	return RecvError(err)
}

// RecvError converts the error of a transport stream's Recv to an *rpc.Error. It returns nil and
// io.EOF unchanged.
func RecvError(err error) error {
	switch {
	case err == nil || err == io.EOF:
		return err
	case err == transport.ErrBodyTooLarge:
		return rpc.Errorf(rpc.ResourceExhausted, "a message exceeds the size limit of the sender or the receiver")
	case err == transport.ErrStreamEnded: // this side closed it, or its handler returned
		return rpc.Errorf(rpc.Canceled, "the stream was closed locally")
	case errors.Is(err, transport.ErrStopped):
		return rpc.Errorf(rpc.Unavailable, "this node stopped before the stream completed")
	case errors.Is(err, transport.ErrShutdown):
		return rpc.Errorf(rpc.Unavailable, "the other node stopped before the stream completed")
	case errors.Is(err, context.DeadlineExceeded):
		return StreamTimeout()
	case errors.Is(err, context.Canceled):
		return rpc.Errorf(rpc.Canceled, "the stream was canceled")
	}
	return rpc.Errorf(rpc.Unavailable, "%v", err)
}

func StreamTimeout() *rpc.Error {
	return rpc.Errorf(rpc.DeadlineExceeded, "the stream exceeded its deadline")
}
