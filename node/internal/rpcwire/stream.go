package rpcwire

import (
	"context"
	"errors"
	"io"

	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mesh"
)

// LocalStream returns the caller's end of a stream that this node serves.
func LocalStream(p *mesh.Pipe, spec *rpc.Spec) rpc.RawStream {
	return &openedStream{spec: spec, raw: p.Caller(), status: p.Status}
}

// openedStream is the caller's end of a stream, wherever the stream is served.
type openedStream struct {
	spec   *rpc.Spec
	raw    rawStream
	status func() error // returns how the stream ended, after io.EOF; nil: without an error
}

// rawStream is a *mesh.Stream or the caller's end of a pipe.
type rawStream interface {
	Send(msg []byte) error
	Recv() ([]byte, error)
	CloseSend() error
	Close()
	MaxMessage() int
}

// Send implements rpc.RawStream.
func (s *openedStream) Send(msg []byte) error {
	return brokenStream(s.spec, SendError(s.raw.Send(msg)))
}

// brokenStream returns the caller's error for a stream that its handler has not ended.
func brokenStream(spec *rpc.Spec, err error) error {
	if e, ok := err.(*rpc.Error); ok {
		return MarkOutcomeUnknown(spec, e)
	}
	return err
}

// Recv implements rpc.RawStream.
func (s *openedStream) Recv() ([]byte, error) {
	msg, err := s.raw.Recv()
	if err != io.EOF {
		return msg, brokenStream(s.spec, RecvError(err))
	}
	if err := s.status(); err != nil {
		return nil, err
	}
	return nil, io.EOF
}

// MaxMessage returns how many bytes a message may have.
func (s *openedStream) MaxMessage() int { return s.raw.MaxMessage() }

// CloseSend implements rpc.RawStream.
func (s *openedStream) CloseSend() error { return s.raw.CloseSend() }

// Close implements rpc.RawStream.
func (s *openedStream) Close() { s.raw.Close() }

// RemoteStream returns the caller's end of a stream that a peer serves.
func RemoteStream(s *mesh.Stream, spec *rpc.Spec) rpc.RawStream {
	return &openedStream{spec: spec, raw: s, status: func() error {
		status, err := s.Status()
		switch {
		case err != nil:
			return brokenStream(spec, RecvError(err))
		case status.Code != mesh.CodeOK:
			return ErrorOf(status)
		}
		return nil
	}}
}

// SendError converts a transport's error into one of package rpc.
func SendError(err error) error {
	switch err {
	case nil:
		return nil
	case mesh.ErrStreamEnded:
		return io.EOF
	case mesh.ErrSendClosed:
		return rpc.Errorf(rpc.FailedPrecondition, "a message was sent behind CloseSend")
	}
	return RecvError(err)
}

func RecvError(err error) error {
	switch {
	case err == nil || err == io.EOF:
		return err
	case err == mesh.ErrBodyTooLarge:
		return rpc.Errorf(rpc.ResourceExhausted, "a message exceeds what one of the nodes accepts")
	case err == mesh.ErrStreamEnded: // this side closed it, or its handler returned
		return rpc.Errorf(rpc.Canceled, "this side has ended the stream")
	case errors.Is(err, mesh.ErrStopped):
		return rpc.Errorf(rpc.Unavailable, "this node stopped before the stream had ended")
	case errors.Is(err, transport.ErrShutdown):
		return rpc.Errorf(rpc.Unavailable, "the other node stopped before the stream had ended")
	case errors.Is(err, context.DeadlineExceeded):
		return StreamTimeout()
	case errors.Is(err, context.Canceled):
		return rpc.Errorf(rpc.Canceled, "the stream was canceled")
	}
	return rpc.Errorf(rpc.Unavailable, "%v", err)
}

// StreamTimeout is how a stream ends at its deadline.
func StreamTimeout() *rpc.Error {
	return rpc.Errorf(rpc.DeadlineExceeded, "the stream did not end within its deadline")
}
