package node

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// retainedPerRun returns how many bytes one run of f leaves on the heap, by the difference
// that n of them make.
func retainedPerRun(f func(), n int) float64 {
	heap := func() int64 {
		for range 3 { // pools are emptied by the second
			runtime.GC()
		}
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	for range n { // what grows once has grown
		f()
	}
	before := heap()
	for range n {
		f()
	}
	return float64(heap()-before) / float64(n)
}

// A completed call or stream retains no memory while its caller's context is alive. That holds for
// remote, local, client and MessagePack-RPC calls, whichever side closed the stream, and whether or
// not the caller read to EOF.
func TestCompletedCallsRetainNoMemory(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t)
		nodes := l.cluster("a", "b")
		for _, n := range nodes {
			handleSums(n)
		}
		client := dial(t, nodes[1], client.Config{ContactOnly: true})
		if _, err := work.Call(t.Context(), client, &job{}); err != nil { // from now on it follows the members
			t.Fatal(err)
		}
		msgpackRPC := dialMsgpackRPC(t, nodes[0])
		if code, _ := msgpackRPC.ask("mesh.Ping"); code != "OK" { // silent, it would be cut before its turn
			t.Fatal(code)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		begin := func(c rpc.Caller, to rpc.CallOption, opts ...rpc.CallOption) *rpc.ClientStream[countRequest, countReply] {
			s, err := sums.Open(ctx, c, append(opts, to)...)
			if err != nil {
				t.Fatal(err)
			}
			return s
		}
		ways := map[string]func(){
			"MessagePack-RPC": func() {
				if code, _ := msgpackRPC.ask("mesh.Ping"); code != "OK" {
					t.Fatal(code)
				}
			},
		}
		for name, c := range map[string]struct {
			from       rpc.Caller
			to, stream rpc.CallOption
		}{
			"remote": {nodes[0], rpc.Peer("b"), rpc.Peer("b")},
			"local":  {nodes[0], rpc.Peer("a"), rpc.Peer("a")},
			"client": {client, rpc.Peer("b"), rpc.Any("")},
		} {
			ways["call, "+name] = func() {
				if _, err := work.Call(ctx, c.from, &job{}, c.to); err != nil {
					t.Fatal(err)
				}
			}
			ways["stream ended by its server, "+name] = func() {
				s := begin(c.from, c.stream)
				if err := s.Send(&countRequest{N: -1}); err != nil {
					t.Fatal(err)
				}
				for {
					if err := s.Send(&countRequest{}); err != nil {
						return // only its completion matters
					}
					<-time.After(testcluster.Latency)
				}
			}
			ways["stream received to the end, "+name] = func() {
				s := begin(c.from, c.stream)
				if err := s.CloseSend(); err != nil {
					t.Fatal(err)
				}
				if _, err := s.Recv(); err != io.EOF {
					t.Fatal(err)
				}
			}
			ways["stream past its deadline, "+name] = func() {
				s, err := sums.Open(ctx, c.from, c.stream, rpc.Timeout(5*time.Millisecond))
				if err == nil {
					_, err = s.Recv()
				}
				if rpc.CodeOf(err) != rpc.DeadlineExceeded {
					t.Fatal(err)
				}
			}
			ways["stream closed, "+name] = func() { begin(c.from, c.stream).Close() }
		}
		for name, run := range ways {
			quiet := func() {
				run()
				testkit.EventuallyNoError(t, waitTimeout, "handlers end", func() error { return hasCallsInFlight(nodes) })
			}
			var sizes []float64
			// Gossip and the runtime's caches add bytes that do not grow with n. What is kept does.
			for n := 25; n <= 800 && (n == 25 || slices.Min(sizes) > 200); n *= 2 {
				sizes = append(sizes, retainedPerRun(quiet, n))
			}
			if slices.Min(sizes) > 200 {
				t.Errorf("%s: each keeps %.0f bytes", name, sizes)
			}
		}
	})
}

// hasCallsInFlight reports whether some node still serves calls of others, apart from the client
// that follows the members.
func hasCallsInFlight(nodes []*Node) error {
	serving := -1
	for _, n := range nodes {
		serving += int(coreOf(n).router.Endpoint.Serving())
	}
	if serving != 0 {
		return fmt.Errorf("%d more than the client's watch", serving)
	}
	return nil
}
