package mux

import (
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/wire"
)

// script encodes a hostile peer's behavior on one connection as a sequence of operations and
// operands. The random test and the fuzz target share its runner.
type script struct {
	*raw
	far     *Conn // the host's side
	left    []byte
	id      uint64   // of the last call
	size    int      // bytes written so far
	streams []uint64 // ids of the opened ones
	body    uint64   // the call whose body is being sent; rest: what is left of it
	rest    uint64
	replies map[uint64]uint64 // bytes of bodies sent for the host's own calls
	damaged bool              // some frame was damaged
	ponged  chan struct{}     // closed at the pong to the last ping
}

const (
	programLimit = 160 << 10 // body limit of the host
	programSize  = 1 << 20   // most bytes that a script writes
)

// scriptLimits are the host's limits. They are small, so that scripts reach them.
var scriptLimits = Limits{
	MaxBody: programLimit, MaxCalls: 8, MaxServed: 100, MaxIncomplete: 3 * programLimit,
	Window: 2 << 10, ConnWindow: 5 << 10, MaxUnread: 3 << 10, MaxQueued: 256 << 10,
}

// streamEcho sends back each message of a stream.
func streamEcho(in *Incoming) {
	s := in.Stream()
	if s == nil {
		_ = in.Reply(3, errorMeta("no stream"), nil)
		return
	}
	s.Accept()
	for {
		msg, err := s.Recv()
		if err == nil {
			err = s.Send(msg)
		}
		if err == io.EOF {
			_ = in.Reply(CodeOK, nil, nil)
			return
		}
		if err != nil {
			_ = in.Reply(codeCanceled, nil, nil)
			return
		}
	}
}

// scriptHost returns a host whose handlers do everything that handlers are allowed to do.
func (l *harness) scriptHost() *host {
	return l.host(Config{Name: "b", Limits: scriptLimits, Handler: scriptHandler{methods{
		"r": streamEcho, "q": func(in *Incoming) {
			if s := in.Stream(); s != nil {
				s.Accept()
				_, _ = s.Recv()
				_ = s.Send(make([]byte, 5000))
			}
			_ = in.Reply(CodeOK, nil, nil)
		},
		"e": echo{}.ServeCall,
		"i": func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, len(in.Body)*len(in.Body))) },
		"w": func(in *Incoming) { <-in.Context().Done() },
		"s": func(*Incoming) {},
		"t": func(in *Incoming) { _ = in.Reply(3, errorMeta("no"), nil); _ = in.Reply(4, in.Meta, in.Body) },
		"b": func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, 2*programLimit)) },
		"l": func(in *Incoming) { _ = in.Reply(CodeOK, nil, make([]byte, programLimit)) },
	}}})
}

// scriptHandler serves the method "i" inline.
type scriptHandler struct{ methods }

func (scriptHandler) Inline(in *Incoming) bool { return string(in.Method) == "i" }

// run writes the script's frames, corrupting those that the script selects.
func (p *script) run() {
	for len(p.left) > 0 && p.size < programSize {
		op := p.next()
		b := p.frame(op)
		if op&0x80 != 0 {
			b[int(p.next())%len(b)] ^= byte(1 << (p.next() % 8))
		}
		if op&0x40 != 0 {
			b = b[:int(p.next())%len(b)]
		}
		p.damaged = p.damaged || op&0xc0 != 0
		p.size += len(b)
		if _, err := p.nc.Write(b); err != nil {
			return // the host may end the connection
		}
	}
}

// lastPing is a number that no other ping of a script uses.
const lastPing = 1 << 40

// finish closes the stream so that the host can read all of it. If no frame was damaged,
// it first waits until the host has read everything.
func (p *script) finish() {
	if !p.damaged {
		_, _ = p.nc.Write(frame(func(b []byte) []byte { return wire.AppendPing(b, lastPing) }))
		select {
		case <-p.ponged:
		case <-p.far.Closed():
		case <-time.After(waitTimeout):
			p.Error("the host does not answer a ping")
		}
	}
	closeWrite(p.nc)
}

// listen reads the host's frames until the stream closes. All of them must be well-formed, and no
// call may be answered twice.
func (p *script) listen() error {
	answered := map[uint64]bool{}
	for {
		b, err := p.frames.next()
		if err != nil {
			return nil // EOF or any other error
		}
		var h wire.Header
		if _, err := wire.Parse(b, &h); err != nil {
			return fmt.Errorf("the host wrote % x: %w", b, err)
		}
		switch h.Kind {
		case wire.KindPong:
			if h.Code == lastPing {
				close(p.ponged)
			}
		case wire.KindReply:
			if answered[h.ID] {
				return fmt.Errorf("call %d was answered twice", h.ID)
			}
			answered[h.ID] = true
		case wire.KindData:
			if answered[h.ID] {
				return fmt.Errorf("data of call %d came behind its reply", h.ID)
			}
		case wire.KindGoAway, wire.KindCancel, wire.KindCall, wire.KindWindow, wire.KindOpen, wire.KindHalfClose:
		case wire.KindRenew, wire.KindGrant: // Damage can give a call a lease, or turn a frame into a renewal.
		default:
			return fmt.Errorf("the host wrote a %v", h.Kind)
		}
	}
}

// hostCalls is how many calls the host makes to the script.
const hostCalls = 4

// callAll makes calls of every kind to the script. ended is closed when all of them have returned.
func callAll(far *Conn) (ended <-chan struct{}) {
	all := make(chan struct{})
	var wg sync.WaitGroup
	for _, size := range []int{10, programLimit} {
		wg.Go(func() {
			if r, err := far.Call(context.Background(), &Request{Method: "m", Body: make([]byte, size)}); err == nil {
				r.Release()
			}
		})
	}
	for range hostCalls - 2 {
		wg.Go(func() {
			s, _, err := far.Open(context.Background(), &Request{Method: "m"})
			if err != nil || s == nil {
				return
			}
			for err == nil {
				if err = s.Send(make([]byte, 100)); err == nil {
					_, err = s.Recv()
				}
			}
			if err == io.EOF {
				_, _ = s.Status()
			}
			_ = s.CloseSend()
			s.Close()
		})
	}
	go func() { wg.Wait(); close(all) }()
	return all
}

// runScript runs a script against a host. The host must neither hang nor fail. Its own calls on
// that connection must end, the connection must end, and new connections must work.
func runScript(l *harness, h *host, steps []byte) {
	p := &script{left: steps, id: 1, replies: make(map[uint64]uint64), ponged: make(chan struct{})}
	hello := wire.Hello{Version: wire.Version, Window: minWindow << (p.next() % 10), ConnWindow: minWindow << (p.next() % 10)}
	p.raw = l.rawClientWith(h, &hello)
	far := h.far(l)
	p.far = far
	calls := callAll(far)
	testkit.Eventually(l, waitTimeout, "calls", func() bool { return far.caller.calls.issued() == hostCalls })
	listened := make(chan error, 1)
	go func() { listened <- p.listen() }()
	p.run()
	p.finish()
	if err := receive(l, "end of listening", listened); err != nil {
		l.Error(err)
	}
	_ = p.nc.Close()
	receive(l, "end of the connection", far.Closed())
	receive(l, "end of the host's own calls", calls)
	testkit.Eventually(l, waitTimeout, "end of all handlers", func() bool { return far.server.calls.count() == 0 && h.Conns() == 0 && h.served.Load() == 0 })
	testkit.Eventually(l, waitTimeout, "no bodies under way", func() bool { return h.incomplete.Load() == 0 })
	fresh := l.rawClient(h)
	fresh.sendCall(1, "e")
	if _, head, _ := fresh.next(); head.Kind != wire.KindReply || head.Code != CodeOK {
		l.Errorf("a fresh connection got a %v with code %d", head.Kind, head.Code)
	}
	_ = fresh.nc.Close()
	testkit.Eventually(l, waitTimeout, "end of the fresh connection", func() bool { return h.Conns() == 0 })
}

// randomScript returns a mostly valid script, because the host would end the connection early
// otherwise.
func randomScript(r *rand.Rand) []byte {
	steps := make([]byte, 0, 1000)
	for range 1 + r.IntN(100) {
		op := byte(r.IntN(32))
		if r.IntN(30) == 0 {
			op |= byte(0x40 << r.IntN(2))
		}
		steps = append(steps, op)
		steps = binary.BigEndian.AppendUint32(steps, r.Uint32()&0x3f1f3f1f)
	}
	return steps
}

func TestRandomScripts(t *testing.T) {
	r := seeded(t)
	for _, buffer := range []int{13, 4096} {
		simtime.Test(t, func(t *testing.T) { randomScripts(t, r, buffer) })
	}
}

// randomScripts runs random scripts over streams that accept buffer bytes before a write blocks.
func randomScripts(t *testing.T, r *rand.Rand, buffer int) {
	l := &harness{t, memnet.New(buffer)}
	h := l.scriptHost()
	for range testkit.Size(50, 150) {
		steps := randomScript(r)
		if runScript(l, h, steps); t.Failed() {
			t.Fatalf("script: %x", steps)
		}
	}
}
