//go:build process && linux

package mixed

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

func keygen(t *testing.T) string {
	return strings.TrimSpace(fixture.MustExecute(t, fixture.Standard.Binary(t), "keygen"))
}

// leaksToACapture reports whether the key or the body of a call between two nodes is visible on a link.
func leaksToACapture(from, to *fixture.Node, flags string) bool {
	stop := to.Host.Capture()
	from.MustRun(`call mesh.Echo "private-body" --peer ` + to.Name + flags)
	for i := range 20 { // Some of these keys are its own.
		from.MustRun(fmt.Sprint("call mesh.Echo --key private-key-", i, flags))
	}
	frames := stop()
	return bytes.Contains(frames, []byte("private-body")) || bytes.Contains(frames, []byte("private-key"))
}

func TestStrangerCannotUseTheMeshPort(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		secret, other := keygen(t), keygen(t)
		c := fixture.StartCluster(t, 1, fixture.Config{Network: network, Binary: fixture.Full.Binary(t), Secret: secret})
		c.Binary = fixture.Standard.Binary(t)
		c.Add()
		c.AwaitConverged()
		if leaksToACapture(c.Node(0), c.Node(1), " --secret "+secret) {
			t.Error("a capture has a key or a body")
		}

		for _, member := range c.Nodes() {
			for _, command := range []string{"members", "call mesh.Ping --any", "leave"} {
				member.Await(command, 1, "give --secret")
				member.Await(command+" --secret "+other, 1, "do not have the same secret")
			}
			checkPlainMsgpackRPCIsRefused(t, member)
			checkStrangersNodes(t, network, member, other)
		}
		c.AwaitConverged()

		plain := fixture.StartCluster(t, 2, fixture.Config{Network: network})
		if !leaksToACapture(plain.Node(0), plain.Node(1), "") {
			t.Error("a capture misses the calls of a plaintext cluster")
		}
	})
}

func checkPlainMsgpackRPCIsRefused(t *testing.T, member *fixture.Node) {
	nc, err := net.Dial("tcp", member.Addr)
	fixture.Must(t, err)
	defer nc.Close()
	_, err = nc.Write([]byte("\x94\x00\x01\xa9mesh.Ping\x90"))
	fixture.Must(t, err)
	if reply, _ := io.ReadAll(nc); len(reply) > 0 {
		t.Errorf("%s answers MessagePack-RPC with %q", member.Name, reply)
	}
}

// checkStrangersNodes starts nodes of the member's build that lack its secret. They neither join it, nor pass for a server.
func checkStrangersNodes(t *testing.T, network *fixture.Network, member *fixture.Node, other string) {
	strangers := fixture.NewCluster(t, fixture.Config{Network: network, Binary: member.Binary, OwnSeeds: true, MayExit: true})
	for _, stranger := range []struct{ secret, refusal string }{{"", "TLS is required"}, {other, "do not have the same secret"}} {
		strangers.Secret = stranger.secret
		joiner := strangers.Add("--join", member.Addr)
		joiner.AwaitLog(stranger.refusal)
		joiner.Kill()

		impostor := strangers.Add("--name", member.Name, "--bootstrap", "--http", ":0", "--http-token", "token-of-a-stranger")
		impostor.AwaitLog("accepting tokens over plain HTTP")
		impostor.AwaitLog(`"ready"`)
		if c, err := client.Dial(t.Context(), impostor.Addr, client.Config{Secret: member.Secret}); err == nil {
			c.Close()
			t.Errorf("a client has taken %s for a server", impostor.Addr)
		}
		impostor.Kill()
	}
}

// rotation has five daemons of both builds that share one secret file. The first reaches the second only through a relay.
type rotation struct {
	*fixture.Cluster
	file   string
	client *client.Client // calls through the first
}

func startRotation(t *testing.T, network *fixture.Network, secret string) *rotation {
	r := &rotation{file: filepath.Join(t.TempDir(), "secret")}
	fixture.Must(t, os.WriteFile(r.file, []byte(secret+"\n"), 0o600))
	flags := []string{"--profile", "lan", "--secret", "@" + r.file}
	r.Cluster = fixture.NewCluster(t, fixture.Config{Network: network, Binary: fixture.Standard.Binary(t), Secret: secret, Flags: flags})
	r.Add()
	r.Config = fixture.Config{
		Network: network, Secret: secret, Flags: flags,
		Binary: fixture.Full.Binary(t), Store: fixture.Builtin, App: []string{"python3", entityfixture.Testdata("score.py")},
	}
	for range 4 {
		r.Add()
	}
	r.AwaitConverged()
	r.Node(1).MustRun("store init --nodes 4 --secret @" + r.file)
	r.Node(0).Host.Drop("INPUT -p tcp -s "+r.Node(1).Host.IP, "OUTPUT -p tcp -d "+r.Node(1).Host.IP)
	r.Node(0).Await("call mesh.Ping --peer "+r.Node(1).Name+" --secret @"+r.file, 0)

	var err error
	r.client, err = client.Dial(t.Context(), r.Node(0).Addr, client.Config{Secret: secret, ContactOnly: true, Timeout: testkit.Timeout})
	fixture.Must(t, err)
	t.Cleanup(r.client.Close)
	return r
}

// round gives all processes the secrets, and waits until doctor shows the same ids on all nodes.
func (r *rotation) round(number int, secrets ...string) {
	text := strings.Join(secrets, "\n") + "\n"
	fixture.Must(r.T, os.WriteFile(r.file, []byte(text), 0o600))
	fixture.Must(r.T, r.client.SetSecret(text))
	for _, n := range r.Nodes() {
		testkit.Eventually(r.T, testkit.Timeout, n.Name+" reloads", func() bool { return strings.Count(n.Log.String(), "file reloaded") == number })
	}
	verdict := `ok +secrets\n +\w{16}`
	if len(secrets) > 1 {
		verdict = `next round is safe.*\n.*\n +\w{16} \w{16}`
	}
	fixture.AwaitMatch(r.T, verdict+" on node-1, node-2, node-3, node-4, node-5\n", func() string { return r.Node(2).Run("doctor --secret @" + r.file).Output() })
}

// startLoad adds to durable scores, and pings across the relay. finish requires that each call has run exactly once.
func (r *rotation) startLoad() (awaitCalls, finish func()) {
	t := r.T
	add := rpc.NewMethod[int, int]("score.Add")
	ctx, callers, stop := fixture.Background(t)
	var calls atomic.Int64
	for _, key := range fixture.Keys(8) {
		callers.Go(func() {
			for total, tick := 1, time.Tick(20*time.Millisecond); ctx.Err() == nil; total++ {
				got, err := add.Call(t.Context(), r.client, new(1), rpc.Key(key))
				if err == nil {
					_, err = adminrpc.Ping.Call(t.Context(), r.client, nil, rpc.Peer(r.Node(1).Name))
				}
				if err != nil || *got != total {
					t.Errorf("call %d to %s returns %v, %v", total, key, got, err)
					return
				}
				calls.Add(1)
				<-tick
			}
		})
	}
	return func() {
		want := calls.Load() + 200
		testkit.Eventually(t, testkit.Timeout, "the calls go on", func() bool { return calls.Load() >= want || t.Failed() })
	}, stop
}

func TestFiveProcessesRotateTheirSecretUnderLoad(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		old, next := keygen(t), keygen(t)
		r := startRotation(t, network, old)
		awaitCalls, finish := r.startLoad()
		awaitCalls()
		r.round(1, old, next)
		r.round(2, next, old)
		awaitCalls()

		// This client still presents the old secret, on a connection that it opens while the nodes accept that.
		late, err := client.Dial(t.Context(), r.Node(2).Addr, client.Config{Secret: old + " " + next})
		fixture.Must(t, err)
		defer late.Close()
		watch, err := adminrpc.Watch.Open(t.Context(), late, rpc.Timeout(testkit.Timeout))
		fixture.Must(t, err)
		defer watch.Close()

		r.round(3, next)
		if _, err := adminrpc.Ping.Call(t.Context(), late, nil); err == nil {
			t.Error("the old secret still works on an open connection")
		}
		for err == nil {
			_, err = watch.Recv()
		}
		if errors.Is(err, rpc.DeadlineExceeded) {
			t.Error("a stream with the old secret has outlasted the grace")
		}
		awaitCalls()
		finish()
		for _, n := range r.Nodes() {
			n.Await("members --secret "+old, 1, "do not have the same secret")
			r.checkNothingKeeps(n, old, next)
		}

		fixture.Must(t, os.WriteFile(r.file, []byte(old), 0o600))
		r.Node(2).AwaitLog("reload failed", "not one that this process accepts")
		r.Node(2).Await("doctor --secret "+next, 1, "cannot load "+r.file)
		r.Node(2).Await("keys list --secret "+next, 1, "rotate the secret instead")
	})
}

// checkNothingKeeps searches a node's log, its data directory and the environment of its app for the secrets.
func (r *rotation) checkNothingKeeps(n *fixture.Node, secrets ...string) {
	places := map[string]string{"the log": n.Log.String()}
	if pid := n.AppPID(); pid != 0 {
		environ, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", pid))
		fixture.Must(r.T, err)
		places["the app's environment"] = string(environ)
	}
	files, _ := filepath.Glob(filepath.Join(n.Dir, "*.json"))
	for _, file := range files {
		text, _ := os.ReadFile(file)
		places[filepath.Base(file)] = string(text)
	}
	for place, text := range places {
		if place == "keyring.json" {
			r.T.Errorf("%s has saved its gossip keys", n.Name)
		}
		if strings.Contains(text, secrets[0]) || strings.Contains(text, secrets[1]) {
			r.T.Errorf("%s of %s has a secret", place, n.Name)
		}
	}
}
