//go:build process && linux

package joining

import (
	"bytes"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/transport"
	"github.com/meshnode/meshnode/transport/wire"
)

// backlogAt opens connections to p. The returned pile sends calls on them for a key that p owns
// now, both as a peer and as a client. served waits for those calls and returns how many succeeded.
func backlogAt(c *fixture.Cluster, p *fixture.Node) (pile func() (served func() int64)) {
	t, key := c.T, ""
	for k, owner := range fixture.Owners(t, p.Client(), fixture.Keys(100)) {
		if owner == p.Name {
			key = k
		}
	}
	table, _ := router.New(nil, router.Params{})
	body, _ := rpc.Encode(nil, &adminrpc.EchoRequest{Data: "piled up"})
	forwarded, _ := rpc.Encode(nil, &forward.Request{Method: adminrpc.Echo.Name(), Body: body, Keyed: true, Key: key})
	requests := []transport.Request{
		{Method: adminrpc.Echo.Name(), Body: body, Meta: wire.Meta{Partition: int64(table.Partition(key)), Key: []byte(key)}},
		{Method: forward.Method.Name(), Body: forwarded, Meta: wire.Meta{Partition: wire.NoPartition}},
	}
	ep, err := transport.NewEndpoint(transport.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(ep.Close)
	conns := make([]*transport.Conn, 32)
	for i := range conns {
		if conns[i], err = ep.Dial(t.Context(), p.Addr, p.Name); err != nil {
			t.Fatal(err)
		}
	}
	pile = func() func() int64 {
		var calls sync.WaitGroup
		var served atomic.Int64
		sent := ep.Stats()["calls_sent"] + uint64(len(conns))
		for i, conn := range conns {
			calls.Go(func() {
				if reply, err := conn.Call(t.Context(), &requests[i%2]); err == nil && bytes.Contains(reply.Body, []byte("piled up")) {
					served.Add(1)
				}
			})
		}
		testkit.Eventually(t, testkit.TargetTimeout(5*time.Second), "the calls are sent", func() bool { return ep.Stats()["calls_sent"] == sent })
		return func() int64 { calls.Wait(); return served.Load() }
	}
	if n := pile()(); n != int64(len(conns)) {
		t.Fatalf("only %d of %d calls are served before the pause", n, len(conns))
	}
	return pile
}

// A process is frozen, replaced by one with the same name at another address, and resumed. It must
// exit as soon as it contacts a member, without serving the calls queued on its connections. Its
// replacement must stay.
func TestJoiningReplaced(t *testing.T) {
	t.Parallel()
	// With one processor, timers always run before sockets are read.
	c := fixture.StartCluster(t, 3, fixture.Config{Flags: []string{"--profile", "lan"}, Env: []string{"GOMAXPROCS=8"}, MayExit: true})
	old := c.Node(2)
	pile := backlogAt(c, old)
	old.Signal(syscall.SIGSTOP)
	c.AwaitConverged()
	c.Remove(old)
	c.AddWith(func(n *fixture.Node) { n.Name = old.Name })
	c.AwaitConverged()
	served := pile()
	began := time.Now()
	old.Signal(syscall.SIGCONT)
	if status := old.Wait(); status != 1 {
		t.Errorf("it ended with %d; want 1", status)
	}
	testkit.TargetAtMost(t, "a process that was frozen and replaced ends", time.Since(began), 2*time.Second)
	if n := served(); n > 0 {
		t.Errorf("it has served %d calls for a key of its successor", n)
	}
	if log := old.Log.String(); !strings.Contains(log, "process was paused") || !strings.Contains(log, "node name is taken") {
		t.Errorf("it does not say why:\n%s", log)
	}
	testkit.TargetAtMost(t, "the members still agree", c.AwaitConverged(), 5*time.Second)
}

// A process is frozen until the others consider it dead. When it resumes, it must rejoin them.
func TestJoiningAfterFreeze(t *testing.T) {
	t.Parallel()
	c := fixture.StartCluster(t, 3, fixture.Config{})
	frozen := c.Node(2)
	frozen.Signal(syscall.SIGSTOP)
	c.AwaitConverged()
	began := time.Now()
	frozen.Signal(syscall.SIGCONT)
	c.AwaitConverged()
	testkit.TargetAtMost(t, "a process that was frozen until it was dropped is back", time.Since(began), 5*time.Second)
}
