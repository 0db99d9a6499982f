package socket

import (
	"bufio"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/gateway/internal/auth"
	"github.com/meshnode/meshnode/gateway/internal/format"
	"github.com/meshnode/meshnode/gateway/internal/problem"
	"github.com/meshnode/meshnode/gateway/internal/quota"
	"github.com/meshnode/meshnode/internal/base/workerpool"
)

const (
	pingInterval = 15 * time.Second
	closeTimeout = 5 * time.Second // for the last output and the closing handshake
	// errorStatusBase plus the HTTP status of an error is the status with which it closes a socket.
	errorStatusBase websocket.StatusCode = 4000
)

type object = map[string]any

// socket is one connection.
//
// Invariant: while out is not empty, flushing is set, and exactly one flush runs. Once status is set, ctx is
// canceled, nothing is added to out, and timer and release no longer change.
type socket struct {
	*Config
	server      *Server
	conn        *websocket.Conn
	raw         net.Conn
	credentials auth.Credentials // of the handshake
	workers     *workerpool.Pool
	opShares    *quota.Shares // of the allowance for calls
	ctx         context.Context
	cancel      context.CancelFunc
	in          *bufio.Reader // the reader's current message, or nil

	// The hello sets these. A backend's socket stands for many HTTP connections, and has limits to match.
	unordered bool
	backend   bool
	window    *window // nil unless the client sends acknowledgements

	who        atomic.Pointer[auth.Principal] // nil before the hello
	progress   atomic.Bool                    // the client has sent something, or a long transfer has advanced, since the last ping
	lines      atomic.Int64                   // read since linesSince
	framing    atomic.Int64                   // bytes read that no line accounts for
	linesSince atomic.Pointer[time.Time]

	mu             sync.Mutex
	drained        sync.Cond // out has shrunk, or an operation was canceled
	out            []byte
	outPaced       int // the bytes in a backend's out whose senders have waited for room
	waitingReplies int // the bytes of those that still wait for it
	outCharges     charges
	flushing       bool
	status         websocket.StatusCode
	timer          *time.Timer // for the hello, then the next ping, then the close
	release        func()      // frees the socket's slot
	stopWatching   func() bool // stops watching the credential for expiry and revocation
	ops            map[uint64]*operation
	lanes          map[lane][]*operation // calls in the order of their lines; the first may run
	stopped        map[uint64]bool       // by lane.hash; see stopLaneLocked
	running        [allowances]int       // operations, including canceled ones that have not returned
	calls          int                   // those that are not subscriptions
}

// ping closes the socket of a silent client. A long transfer delays the pong, and has its own deadline.
func (s *socket) ping() {
	ctx, cancel := context.WithTimeout(context.Background(), s.ClientTimeout)
	defer cancel()
	s.mu.Lock()
	busy := s.flushing
	s.mu.Unlock()
	s.progress.Store(false)
	if !busy {
		if err := s.conn.Ping(ctx); err != nil && !s.progress.Load() {
			s.abort(err)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status == 0 {
		s.timer.Reset(pingInterval)
	}
}

// askToMove tells the client that the node is leaving.
func (s *socket) askToMove() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.who.Load() == nil {
		s.closeLocked(errLeaving())
		return
	}
	s.sendLocked([]byte(`{"move":true}` + "\n"))
}

func (s *socket) closeUnlessCalling() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.calls == 0 {
		s.closeLocked(nil)
	}
}

// close ends all operations, and closes the socket after its queued output. A nil error means that the node is leaving.
func (s *socket) close(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeLocked(err)
}

func (s *socket) closeLocked(err error) {
	if s.status != 0 {
		return
	}
	if timeout, ok := errors.AsType[net.Error](err); ok && timeout.Timeout() {
		err = problem.New(http.StatusRequestTimeout, "the client did not send or read in time")
	}
	switch err.(type) {
	case *problem.Refusal, *problem.CallError: // the gateway's own, without internals
		p := problem.Of(err)
		s.status = errorStatusBase + websocket.StatusCode(p.Status)
		s.out = append(s.out, format.Line(object{"error": p})...)
		s.Closed.Add(p.Status)
	default:
		s.status = websocket.StatusGoingAway
		s.Closed.Add(0)
	}
	s.cancel()
	s.stopWatching()
	s.timer.Stop()
	s.timer = time.AfterFunc(closeTimeout, func() { s.abort(nil) })
	s.drained.Broadcast()
	s.flushLocked()
}

// abort closes the socket without waiting for the client.
func (s *socket) abort(err error) {
	s.close(err)
	nc := s.raw
	if secure, ok := nc.(*tls.Conn); ok { // its Close writes
		nc = secure.NetConn()
	}
	_ = nc.Close()
}

// finish runs once, after the last output.
func (s *socket) finish(status websocket.StatusCode) {
	_ = s.conn.Close(status, "")
	s.timer.Stop()
	s.release()
	s.server.remove(s)
}
