package gateway

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/base/workerpool"
	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

const (
	connectPath  = "/v1/connect"
	helloTimeout = 5 * time.Second
	moveTimeout  = 3 * time.Second // for a client to subscribe at another node
)

// socket is a connection of /v1/connect, which docs/reference/connect.md specifies. While it is idle it has
// one goroutine, the reader, and no buffer for lines.
//
// Invariant: while out is not empty, flushing is set, and exactly one flush runs. Once status is set, ctx is
// canceled, nothing is added to out, and timer and release no longer change.
type socket struct {
	g       *Gateway
	conn    *websocket.Conn
	raw     net.Conn
	request *http.Request // the parts of the handshake that authenticate
	workers *workerpool.Pool[func()]
	ctx     context.Context
	cancel  context.CancelFunc
	in      *bufio.Reader // the reader's current message, or nil

	who        atomic.Pointer[principal] // nil before the hello
	progress   atomic.Bool               // a long transfer has advanced since the last ping
	lines      atomic.Int64              // read since linesSince
	framing    atomic.Int64              // bytes read that no line accounts for
	linesSince atomic.Pointer[time.Time]

	mu           sync.Mutex
	drained      sync.Cond // out has shrunk, or an operation was canceled
	out          []byte
	outCharges   charges
	flushing     bool
	status       websocket.StatusCode
	timer        *time.Timer // for the hello, then the next ping, then the close
	release      func()      // frees the socket's slot
	stopWatching func() bool // stops watching the credential for expiry and revocation
	ops          map[uint64]*operation
	lanes        map[lane][]*operation // calls in the order of their lines; the first may run
	running      int                   // operations, including canceled ones that have not returned
	calls        int                   // the calls among them
}

// clientLine is a line that a client sends.
type clientLine struct {
	Hello     *struct{ Token, Client string } `json:"hello"`
	Token     *string                         `json:"token"`
	Ping      *float64                        `json:"ping"`
	ID        uint64                          `json:"id"`
	Call      *callLine                       `json:"call"`
	Subscribe *subscribeLine                  `json:"subscribe"`
	Presence  json.RawMessage                 `json:"presence"`
	Cancel    bool                            `json:"cancel"`
}

func errLeaving() error {
	return &callError{dispatch.MarkNotExecuted(rpc.Errorf(rpc.Unavailable, "this node is leaving; connect to another"), true)}
}

// connect returns after the hello, which frees the request and the stack that has verified the token.
func (g *Gateway) connect(w http.ResponseWriter, r *http.Request, _ url.Values) error {
	if !isWebSocket(r) {
		return badRequest("this path is a WebSocket; upgrade the connection")
	}
	s := &socket{g: g, stopWatching: func() bool { return false }, ops: map[uint64]*operation{}, lanes: map[lane][]*operation{}}
	hijacker := &smallHijacker{ResponseWriter: w, socket: s}
	conn, err := websocket.Accept(hijacker, r, &websocket.AcceptOptions{
		InsecureSkipVerify: true, // checkOrigin has already run
		OnPingReceived:     func(context.Context, []byte) bool { s.throttle(1); return true },
		OnPongReceived:     func(context.Context, []byte) { s.throttle(1) },
	})
	if err != nil {
		return nil // Accept wrote the error response
	}
	conn.SetReadLimit(-1) // see readLine
	s.conn, s.raw, s.drained.L, s.release = conn, hijacker.conn, &s.mu, keepEvictable(r)
	s.ctx, s.cancel = context.WithCancel(context.Background())
	s.request = (&http.Request{
		URL: &url.URL{Path: connectPath}, Host: r.Host, RemoteAddr: r.RemoteAddr, TLS: r.TLS,
		Header: http.Header{"Origin": slices.Clone(r.Header["Origin"]), "Authorization": slices.Clone(r.Header["Authorization"]), "Forwarded": {forwardedFor(r)}},
	}).WithContext(context.WithoutCancel(r.Context()))
	s.mu.Lock()
	s.workers = g.connected.add(s)
	s.timer = time.AfterFunc(helloTimeout, func() { s.close(os.ErrDeadlineExceeded) })
	s.mu.Unlock()
	if err := s.hello(); err != nil {
		s.close(err)
	} else {
		go func() { s.close(s.read()) }()
	}
	return nil
}

func (s *socket) hello() error {
	var line clientLine
	if text, err := s.readLine(maxHello); err != nil {
		return err
	} else if json.Unmarshal(text, &line) != nil || line.Hello == nil {
		return badRequest(`the first line must be {"hello":{"token":"…"}}`)
	}
	c, err := s.authenticate(line.Hello.Token)
	if err != nil {
		return err
	}
	digest := sha256.Sum256(marshal([]any{c.Role, []byte(c.Name), cmp.Or(line.Hello.Client, rand.Text())}))
	c.Connection = hex.EncodeToString(digest[:16])
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status != 0 || s.g.ctx.Err() != nil {
		return errLeaving()
	}
	release, err := s.g.sockets.reserve(c, 1)
	if err != nil {
		return err
	}
	s.release()
	s.timer.Stop()
	s.release, s.timer = release, time.AfterFunc(pingInterval, s.ping)
	s.greetLocked(c)
	return nil
}

func (s *socket) authenticate(token string) (*principal, error) {
	c, err := s.g.authenticate(s.request, token)
	if err == nil && c.token != nil && c.token.MetricsOnly {
		err = errMetricsOnly()
	}
	return &c, err
}

// greetLocked makes c the socket's principal for as long as its credential is valid.
func (s *socket) greetLocked(c *principal) {
	s.who.Store(c)
	s.stopWatching()
	s.stopWatching = c.afterInvalid(func() {
		s.close(unauthorized("the credential has expired or was revoked; connect with a new one"))
	})
	hello := object{"connection": c.Connection}
	if !c.expires.IsZero() {
		hello["expires_in"] = max(0, int64(time.Until(c.expires).Seconds()))
	}
	s.sendLocked(marshal(object{"hello": hello}))
}

func (s *socket) renew(token string) error {
	s.throttle(maxLineRate / 2) // it verifies a signature, and may reopen every subscription
	old := s.who.Load()
	c, err := s.authenticate(token)
	if err != nil {
		return err
	} else if c.Name != old.Name || c.Role != old.Role {
		return unauthorized("the new token has another subject or role; open a new socket for it")
	}
	c.Connection = old.Connection
	changed := !bytes.Equal(stableClaims(c.Claims), stableClaims(old.Claims))
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.status == 0 {
		s.greetLocked(c)
	}
	for _, op := range s.ops {
		if changed && op.reopen != nil {
			op.reopen()
		}
	}
	return nil
}

// stableClaims returns the claims in a canonical order, without those that differ in every token.
func stableClaims(claims string) []byte {
	var all map[string]json.RawMessage
	_ = json.Unmarshal([]byte(claims), &all) // only users have any
	for _, name := range []string{"exp", "iat", "nbf", "jti", "nonce", "at_hash"} {
		delete(all, name)
	}
	return marshal(all)
}

// read handles the lines after the hello, and returns the reason to close the socket.
func (s *socket) read() error {
	for {
		text, err := s.readLine(s.g.maxRequest(s.who.Load()) + maxHello) // with room for the rest of a call
		if err = cmp.Or(err, s.ctx.Err()); err == nil && len(bytes.TrimSpace(text)) > 0 {
			err = s.handle(text)
		}
		if err != nil {
			return err
		}
	}
}

func (s *socket) handle(text []byte) error {
	var line clientLine
	switch err := json.Unmarshal(text, &line); {
	case err != nil:
		return badRequest("a line is not a JSON object, or a member has the wrong type")
	case line.Token != nil:
		return s.renew(*line.Token)
	case line.Ping != nil:
		s.send(marshal(object{"pong": line.Ping}))
	case line.ID > 0 && (line.Call != nil) != (line.Subscribe != nil):
		return s.start(&line, len(text))
	case line.ID > 0 && (line.Cancel || line.Presence != nil):
		s.update(&line)
	default:
		return badRequest("want a line with token or ping, or with a positive id and one of call, subscribe, presence and cancel")
	}
	return nil
}

// socketSet holds a gateway's sockets. The zero value is empty.
//
// Invariant: workers is open exactly while there are sockets, so that a gateway needs no Close.
type socketSet struct {
	readers sync.Pool // of *bufio.Reader

	mu      sync.Mutex
	open    map[*socket]bool
	workers *workerpool.Pool[func()] // for calls and writes
}

func (set *socketSet) add(s *socket) *workerpool.Pool[func()] {
	set.mu.Lock()
	defer set.mu.Unlock()
	if len(set.open) == 0 {
		set.open, set.workers = map[*socket]bool{}, workerpool.New(func(task func()) { task() })
	}
	set.open[s] = true
	return set.workers
}

func (set *socketSet) remove(s *socket) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if delete(set.open, s); len(set.open) == 0 {
		set.workers.Close()
	}
}

func (set *socketSet) all() []*socket {
	set.mu.Lock()
	defer set.mu.Unlock()
	return slices.Collect(maps.Keys(set.open))
}

// move asks all clients to connect elsewhere, and waits for them and their running calls until ctx is done.
func (set *socketSet) move(ctx context.Context) {
	for _, s := range set.all() {
		s.mu.Lock()
		if s.who.Load() == nil {
			s.closeLocked(errLeaving())
		}
		s.sendLocked([]byte(`{"move":true}` + "\n"))
		s.mu.Unlock()
	}
	for start := time.Now(); len(set.all()) > 0 && ctx.Err() == nil; pause.For(ctx, 50*time.Millisecond) {
		for _, s := range set.all() {
			s.mu.Lock()
			if s.calls == 0 && time.Since(start) >= moveTimeout {
				s.closeLocked(nil)
			}
			s.mu.Unlock()
		}
	}
	for _, s := range set.all() {
		s.abort(nil)
	}
}
