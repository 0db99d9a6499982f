package portmux

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/memnet"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/simtime"
	"github.com/meshnode/meshnode/transport/connlimit"
)

// recordingPort is a port that records which handler function received each stream.
type recordingPort struct {
	*harness
	port    *Port
	taken   chan string // the kind, then all bytes read
	refused chan string
	ended   chan error
}

func newRecordingPort(l *harness) *recordingPort {
	s := &recordingPort{l, openPort(l, l.net, "127.0.0.1:0"), make(chan string, 10), make(chan string, 2*connlimit.MaxUnauthenticated), make(chan error, 1)}
	taker := func(kind string) func(net.Conn) {
		return func(nc net.Conn) {
			defer func() { _ = nc.Close() }()
			data, err := io.ReadAll(nc)
			if err != nil {
				s.Errorf("%s stream: %v", kind, err)
			}
			s.taken <- kind + " " + string(data)
		}
	}
	go func() {
		s.ended <- s.port.Serve(Handlers{
			Mesh: taker("mesh"), Gossip: taker("gossip"),
			Refused: func(r Refusal) { s.refused <- r.Protocol },
		})
	}()
	return s
}

// send opens a stream, writes data and closes its own direction.
func (s *recordingPort) send(data string) net.Conn {
	s.Helper()
	nc, err := s.net.Dial(context.Background(), s.port.Addr().String())
	if err != nil {
		s.Fatal(err)
	}
	s.Cleanup(func() { _ = nc.Close() })
	_, _ = nc.Write([]byte(data)) // fails if the stream is refused in the meantime
	_ = nc.(interface{ CloseWrite() error }).CloseWrite()
	return nc
}

// TestDispatchByProtocol checks that each stream reaches the function for its kind, including the
// first byte. Other streams must be closed and reported.
func TestDispatchByProtocol(t *testing.T) {
	overNetworks(t, func(l *harness) {
		s := newRecordingPort(l)
		for _, data := range []string{"m", "mesh and more", strings.Repeat("m", 10_000)} {
			s.send(data)
			same(l, "taken", receive(l, "mesh stream", s.taken), "mesh "+data)
		}
		s.send("\xf4label")
		same(l, "taken", receive(l, "gossip stream", s.taken), "gossip \xf4label")
		for data, kind := range map[string]protocol{
			"\x00":         protoUnknown,
			"\x94\x00\x01": protoMsgpackRPC, // a known kind without a function
			"":             protoUnknown,    // closed before its first byte
		} {
			nc := s.send(data)
			same(l, fmt.Sprintf("refused %q as", data), receive(l, "refusal", s.refused), string(kind))
			_ = nc.SetReadDeadline(time.Now().Add(waitTimeout))
			if n, _ := nc.Read(make([]byte, 1)); n != 0 {
				l.Error("a refused stream is answered")
			}
		}
		if err := s.port.Close(); err != nil {
			l.Error(err)
		}
		same(l, "end of Serve", receive(l, "end of Serve", s.ended), nil)
		same(l, "streams taken besides", len(s.taken)+len(s.refused), 0)
	})
}

// TestFirstByteTimeout checks that a silent stream is closed after five seconds, which are virtual
// here.
func TestFirstByteTimeout(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		s := newRecordingPort(&harness{t, memnet.New(100)})
		start := time.Now()
		nc, err := s.net.Dial(t.Context(), s.port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		_, err = nc.Read(make([]byte, 1))
		same(t, "end", err, io.EOF)
		same(t, "after", time.Since(start), firstByteTimeout)
		same(t, "refused as", <-s.refused, "unknown")
		_ = nc.Close()
		_ = s.port.Close()
		same(t, "end of Serve", <-s.ended, nil)
	})
}

// TestSlowFirstByte checks that the port waits for a slow first byte. The deadline for that byte
// must not apply to the handler function.
func TestSlowFirstByte(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		s := newRecordingPort(&harness{t, memnet.New(100)})
		nc, err := s.net.Dial(t.Context(), s.port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(firstByteTimeout - time.Millisecond)
		_, _ = nc.Write([]byte("m"))
		time.Sleep(10 * firstByteTimeout)
		_, _ = nc.Write([]byte("esh"))
		_ = nc.(*memnet.Conn).CloseWrite()
		same(t, "taken", <-s.taken, "mesh mesh")
		_ = nc.Close()
		_ = s.port.Close()
		same(t, "end of Serve", <-s.ended, nil)
	})
}

// TestPendingConnectionLimit checks that the number of silent streams is limited. One more closes
// the first.
func TestPendingConnectionLimit(t *testing.T) {
	s := newRecordingPort(&harness{t, memnet.New(10)})
	dial := func() net.Conn {
		nc, err := s.net.Dial(context.Background(), s.port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		return nc
	}
	room := connlimit.MaxUnauthenticated - 128 // the rest is reserved for members
	silent := make([]net.Conn, room)
	for i := range silent {
		silent[i] = dial()
		defer func() { _ = silent[i].Close() }()
	}
	testkit.Eventually(t, waitTimeout, "strangers", func() bool { return s.port.pending.Len() == room })
	s.send("mesh after all")
	same(t, "taken", receive(t, "one more", s.taken), "mesh mesh after all")
	same(t, "refused as", receive(t, "refusal", s.refused), "unknown")
	_, err := silent[0].Read(make([]byte, 1))
	same(t, "the first", err, io.EOF)
	_ = s.port.Close()
	for range room - 1 {
		receive(t, "refusal of those that Close cuts", s.refused)
	}
}

// TestPortCloseWaits checks that Close waits for the handler functions, and that a later stream is
// refused.
func TestPortCloseWaits(t *testing.T) {
	overNetworks(t, func(l *harness) {
		p := openPort(l, l.net, "127.0.0.1:0")
		taken, release := make(chan struct{}), make(chan struct{})
		ended := make(chan error, 1)
		go func() {
			ended <- p.Serve(Handlers{Mesh: func(nc net.Conn) {
				close(taken)
				hold(release)
				_ = nc.Close()
			}})
		}()
		nc, err := l.net.Dial(context.Background(), p.Addr().String())
		if err != nil {
			l.Fatal(err)
		}
		defer func() { _ = nc.Close() }()
		_, _ = nc.Write([]byte("m"))
		receive(l, "stream", taken)
		closed := make(chan error, 1)
		go func() { closed <- p.Close() }()
		same(l, "Serve", receive(l, "end of Serve", ended), nil)
		same(l, "Close returned before the taker", len(closed), 0)
		close(release)
		same(l, "Close", receive(l, "end of Close", closed), nil)
		same(l, "Close again", p.Close(), nil)
		if _, err := l.net.Dial(context.Background(), p.Addr().String()); err == nil {
			l.Error("a closed port takes streams")
		}
	})
}

// FuzzClassify opens streams with any first bytes. Each must be refused, or reach the function for
// its kind completely.
func FuzzClassify(f *testing.F) {
	for _, data := range []string{"", "m", "mesh\x00\x00\x00\x03", "\xf4\x01l", "\x93\x02\xa1m\x90", "\x94\x00", "GET /", "\x16\x03\x03", "\x16" + strings.Repeat("a", maxLinger+1)} {
		f.Add([]byte(data))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		near, far := memnet.Pair(len(data) + 512) // with room for the reason of a refusal
		_, _ = near.Write(data)
		_ = near.CloseWrite()
		want := protoUnknown
		if len(data) > 0 {
			want = classify(data[0])
		}
		var got []string
		note := func(k protocol) func(net.Conn) {
			return func(nc net.Conn) {
				all, _ := io.ReadAll(nc)
				if k != want || !bytes.Equal(all, data) {
					t.Errorf("% x was taken as %v: % x", data, k, all)
				}
				got = append(got, "taken")
				_ = nc.Close()
			}
		}
		p := &Port{pending: connlimit.NewUnauthenticated(1, nil)}
		var why error
		p.accept(far, &Handlers{
			Mesh: note(protoMesh), Gossip: note(protoGossip), MsgpackRPC: note(protoMsgpackRPC),
			Refused: func(r Refusal) {
				if r.Protocol != string(want) || want != protoUnknown && want != protoTLS {
					t.Errorf("% x was refused as %v", data, r.Protocol)
				}
				got, why = append(got, "refused"), r.Err
			},
		})
		p.wg.Wait()
		if len(got) != 1 || p.pending.Len() != 0 {
			t.Errorf("% x: %v, %d fresh streams", data, got, p.pending.Len())
		}
		// Who sends more than the port reads after a refusal may not learn the reason.
		told, _ := io.ReadAll(near)
		if len(told) > 0 != (want == protoTLS || isHTTP(why)) && len(data) <= maxLinger {
			t.Errorf("% x: it was told %q", data, told)
		}
	})
}
