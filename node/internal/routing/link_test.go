package routing

import (
	"context"
	"errors"
	"fmt"
	"io"
	"syscall"
	"testing"

	"github.com/meshnode/meshnode/node/internal/reach"
	"github.com/meshnode/meshnode/node/internal/rpcwire"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/mux"
)

// An error reply from a live process never counts as a lost connection.
func TestReplyIsNeverConnectionLoss(t *testing.T) {
	t.Parallel()
	unsent := func(err error) error { return &mux.CallError{Unsent: true, Err: err} }
	for _, c := range []struct {
		err   error
		loss  rpcwire.Loss
		alive bool
	}{
		{unsent(errors.New("connection refused")), rpcwire.NoConnection, false},
		{unsent(errors.New("probe timed out")), rpcwire.NoConnection, false},
		{unsent(fmt.Errorf("%w to b: %w", transport.ErrBackoff, errors.New("connection refused"))), rpcwire.NoConnection, false},
		{unsent(transport.ErrHandshakeTimeout), rpcwire.NoConnection, false},
		{&mux.CallError{Err: fmt.Errorf("%w: %w", transport.ErrClosed, io.EOF)}, rpcwire.BrokeInFlight, false},
		{&mux.CallError{Err: fmt.Errorf("%w: %w", transport.ErrClosed, transport.ErrKeepalive)}, rpcwire.BrokeInFlight, false},
		{unsent(transport.ErrClosed), rpcwire.NotLost, false}, // by this node itself
		{unsent(fmt.Errorf("%w to b: %w", transport.ErrBackoff, fmt.Errorf("%w (reported by the peer)", transport.ErrTooManyConns))), rpcwire.NotLost, true},
		{unsent(fmt.Errorf("%w (reported by the peer)", transport.ErrShutdown)), rpcwire.NotLost, true},
		{unsent(transport.ErrTooManyCalls), rpcwire.NotLost, true},
		{context.DeadlineExceeded, rpcwire.NotLost, false}, // nothing is known of the peer
	} {
		if got := rpcwire.LossOf(c.err); got != c.loss {
			t.Errorf("%v is loss %d, want %d", c.err, got, c.loss)
		}
		if got := rejectedByLivePeer(c.err); got != c.alive {
			t.Errorf("%v is said by the living: %v", c.err, got)
		}
	}
}

func TestOnlyARefusalOrAnotherNodeProvesAnExit(t *testing.T) {
	for cause, want := range map[error]reach.Outcome{
		syscall.ECONNREFUSED: reach.Refused, syscall.Errno(10061): reach.Refused, transport.ErrWrongPeer: reach.Refused,
		syscall.EMFILE: reach.Silent, syscall.EADDRNOTAVAIL: reach.Silent, syscall.EPERM: reach.Silent, syscall.EHOSTUNREACH: reach.Silent,
		transport.ErrCertificateExpired: reach.Silent, errors.New("unknown"): reach.Silent,
		io.EOF: reach.Dropped, syscall.ECONNRESET: reach.Dropped, transport.ErrTooManyConns: reach.Answered,
	} {
		if got := outcomeOfDial(&mux.CallError{Unsent: true, Err: fmt.Errorf("dial: %w", cause)}); got != want {
			t.Errorf("%v has the outcome %d, want %d", cause, got, want)
		}
	}
}
