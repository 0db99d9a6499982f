//go:build process

package proctest

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/freeport"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport"
)

// Paths of the programs under test.
var daemon, worker, entityWorker, bankWorker string

// TestMain builds the programs, unless PROCTEST_PROGRAMS names a directory that has them.
func TestMain(m *testing.M) {
	dir := os.Getenv("PROCTEST_PROGRAMS")
	if dir == "" {
		var err error
		if dir, err = os.MkdirTemp("", "meshnode-proctest-"); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		defer os.RemoveAll(dir)
		build := exec.Command("go", "build", "-o", dir+"/", "../../../cmd/meshnode", "./worker", "./entityworker", "./bankworker")
		if out, err := build.CombinedOutput(); err != nil {
			fmt.Fprintf(os.Stderr, "building the programs: %v\n%s", err, out)
			os.Exit(1)
		}
	}
	daemon = filepath.Join(dir, "meshnode")
	worker = filepath.Join(dir, "worker")
	entityWorker = filepath.Join(dir, "entityworker")
	bankWorker = filepath.Join(dir, "bankworker")
	m.Run()
}

// process is one daemon or another program under test.
type process struct {
	name string
	tls  *transport.TLS // for clients of this process; nil means no TLS
	addr string
	cmd  *exec.Cmd
	log  *testkit.Log
	done chan struct{} // closed when the process has exited
	err  error         // result of Wait, valid once done is closed
}

// start starts meshnode run. The process is killed when the test finishes.
func start(t *testing.T, name, addr string, args ...string) *process {
	t.Helper()
	p := &process{name: name, addr: addr, log: &testkit.Log{}, done: make(chan struct{})}
	args = append([]string{"run", "--name", name, "--bind", addr, "--profile", "local", "--log-format", "json"}, args...)
	p.cmd = exec.Command(daemon, args...)
	p.cmd.Stdout, p.cmd.Stderr = p.log, p.log
	p.cmd.Env = append([]string{"GOMAXPROCS=1"}, os.Environ()...) // the last value counts
	p.launch(t)
	return p
}

// logTailBytes is how much of each process's log a failed test prints.
const logTailBytes = 20_000

// launch starts the process and kills it when the test finishes. A failed test prints its log.
func (p *process) launch(t *testing.T) {
	t.Helper()
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.done)
		p.err = p.cmd.Wait()
	}()
	t.Cleanup(func() {
		_ = p.cmd.Process.Signal(syscall.SIGCONT) // in case it is frozen
		p.kill()
		if t.Failed() {
			text := p.log.String()
			t.Logf("log of %s (pid %d):\n%s", p.name, p.cmd.Process.Pid, text[max(0, len(text)-logTailBytes):])
		}
	})
}

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill() {
	_ = p.cmd.Process.Signal(syscall.SIGKILL)
	<-p.done
}

// waitExit waits for the process to exit and returns its exit status.
func (p *process) waitExit(t *testing.T) int {
	t.Helper()
	testkit.Await(t, testkit.TargetTimeout(20*time.Second), fmt.Sprintf("the exit of %s (pid %d)", p.name, p.cmd.Process.Pid), p.done)
	return p.cmd.ProcessState.ExitCode()
}

// portCount is the size of the range of freeAddrs.
const portCount = 5000

var (
	// firstPort starts that range. Some tests need consecutive ports, so it is below the ephemeral ports
	// and those that nodes and databases reserve. Two runs at once need a range each, because a test
	// expects the port of a killed process to stay free.
	firstPort = int(envUint("PROCTEST_FIRST_PORT", freeport.First-portCount))
	// nextPort is the next port that freeAddrs tries.
	nextPort = firstPort + os.Getpid()%portCount
)

// freeAddrs returns loopback addresses whose ports are free for both TCP and UDP.
func freeAddrs(t *testing.T, n int) []string {
	t.Helper()
	addrs := make([]string, 0, n)
	for tries := 0; len(addrs) < n; tries++ {
		if tries == 1000 {
			t.Fatalf("no %d free ports below %d", n, nextPort)
		}
		addr := fmt.Sprintf("127.0.0.1:%d", nextPort)
		if nextPort++; nextPort == firstPort+portCount {
			nextPort = firstPort
		}
		if freeport.Check(t.Context(), addr) == nil {
			addrs = append(addrs, addr)
		}
	}
	return addrs
}

// cluster is a set of meshnode processes that have joined each other.
type cluster struct {
	t       *testing.T
	members []*process
	pki     *pki // nil means no TLS
}

// startCluster starts n nodes and waits for them to converge. node-1 is the seed.
func startCluster(t *testing.T, n int, args ...string) *cluster {
	t.Helper()
	c := &cluster{t: t}
	for i, addr := range freeAddrs(t, n) {
		c.add(fmt.Sprintf("node-%d", i+1), addr, args...)
	}
	c.waitConverged(n)
	return c
}

func (c *cluster) add(name, addr string, args ...string) *process {
	c.t.Helper()
	if len(c.members) > 0 {
		args = append(args, "--join", c.members[0].addr)
	} else {
		args = append(args, "--bootstrap")
	}
	if c.pki != nil {
		args = append(args, c.pki.flags(name)...)
	}
	p := start(c.t, name, addr, args...)
	if c.pki != nil {
		p.tls = c.pki.client
	}
	c.members = append(c.members, p)
	return p
}

// drop removes p from the members that are expected to be alive.
func (c *cluster) drop(p *process) {
	for i, m := range c.members {
		if m == p {
			c.members = append(c.members[:i:i], c.members[i+1:]...)
			return
		}
	}
}

// waitConverged waits until every member is ready, sees n owners and has the same table and member
// list. It returns the elapsed time.
func (c *cluster) waitConverged(n int) time.Duration {
	c.t.Helper()
	began := time.Now()
	var last string
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		last = c.divergence(n)
		return last == ""
	}, func() string { return fmt.Sprintf("%d members do not agree: %s", n, last) })
	return time.Since(began)
}

// divergence describes why the members have not converged, or returns "" if they have.
func (c *cluster) divergence(n int) string {
	var said []string
	prints := make(map[string]bool)
	for _, p := range c.members {
		r, err := p.ping()
		switch {
		case err != nil:
			said = append(said, fmt.Sprintf("%s: %v", p.name, err))
		case !r.Ready || r.Owners != n || r.Members != n:
			said = append(said, fmt.Sprintf("%s: ready %v (%s), %d members, %d owners", p.name, r.Ready, r.Why, r.Members, r.Owners))
		default:
			prints[r.Fingerprint+" of members "+r.MembersDigest] = true
		}
	}
	if len(prints) > 1 {
		said = append(said, fmt.Sprintf("fingerprints %v", prints))
	}
	return strings.Join(said, "; ")
}

// patientProbeTimeout replaces the default probe timeout, with which a caller on a busy machine would
// bypass a live owner. It does not delay the failover from a killed process, whose connections are reset.
const patientProbeTimeout = 10 * time.Second

func (p *process) clientConfig() client.Config {
	return client.Config{TLS: p.tls, Timeout: testkit.Timeout, ProbeTimeout: patientProbeTimeout}
}

func (p *process) ping() (*adminrpc.PingReply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	c, err := client.Dial(ctx, p.addr, p.clientConfig())
	if err != nil {
		return nil, err
	}
	defer c.Close()
	return adminrpc.Ping.Call(ctx, c, &adminrpc.PingRequest{})
}

// client returns a connection to p that is closed when the test finishes.
func (c *cluster) client(p *process) *client.Client {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	cl, err := client.Dial(ctx, p.addr, p.clientConfig())
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(cl.Close)
	return cl
}

// owners returns the owner of each key, according to the node that cl is connected to.
func owners(t *testing.T, cl *client.Client, keys []string) map[string]string {
	t.Helper()
	reply, err := adminrpc.Owner.Call(context.Background(), cl, &adminrpc.OwnerRequest{Keys: keys, N: 1})
	if err != nil {
		t.Fatal(err)
	}
	by := make(map[string]string, len(keys))
	for _, o := range reply.Owners {
		by[o.Key] = o.Owners[0]
	}
	return by
}

// echo makes one keyed call and returns the name of the node that served it.
func echo(ctx context.Context, cl *client.Client, key string) (string, error) {
	reply, err := adminrpc.Echo.Call(ctx, cl, &adminrpc.EchoRequest{Data: key}, rpc.Key(key))
	if err != nil {
		return "", err
	}
	if reply.Data != key {
		return "", errors.New("the echo differs from what was sent")
	}
	return reply.Node, nil
}

func keysOf(n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("user-%d", i)
	}
	return keys
}
