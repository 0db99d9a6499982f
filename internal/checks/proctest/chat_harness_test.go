//go:build process && unix

package proctest

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store/builtin"
)

// chatTurn is an element of a session's history in testdata/assistant, and also its event.
type chatTurn struct {
	Text   string `json:"text"   msgpack:"text"`
	Answer string `json:"answer" msgpack:"answer"`
}

// transcript records one application of a session's expiry timer.
type transcript struct {
	Turns    []chatTurn
	Archived time.Time
}

// readArchive returns the transcripts of a key. The test's process serves the kind.
var readArchive = rpc.NewMethod[struct{}, []transcript]("archive.Read")

// forChatSetups runs a test for each SDK, on the built-in store and in memory. Short runs use one
// SDK for each; onStore is the index of the one on the store.
func forChatSetups(t *testing.T, onStore int, test func(t *testing.T, s sdk, durable bool)) {
	t.Parallel()
	for i, s := range sdks {
		for store, durable := range map[string]bool{"builtin": true, "memory": false} {
			if durable == (i == onStore) || testkit.Size(false, true) {
				t.Run(s.name+"/"+store, func(t *testing.T) {
					t.Parallel()
					test(t, s, durable)
				})
			}
		}
	}
}

// chatNode is one run of a node with the chat app.
type chatNode struct {
	*process
	web, dir string
	// sending is held for reading from the choice of this node until the start of its response.
	sending sync.RWMutex
	turns   sync.WaitGroup // in-flight turns; added to while sending is held
}

// chatCluster is a cluster of nodes that run testdata/assistant, plus a node in the test's process
// that serves the archive. It also acts as the clients' load balancer. Only the test's goroutine
// starts and stops processes.
type chatCluster struct {
	*storeObserver
	t       *testing.T
	durable bool
	kind    string   // one that the app serves
	flags   []string // of the nodes
	app     []string // the command line of the nodes that start from now on
	client  http.Client
	started int
	// serve adds kinds to the node in the test's process. It may be nil.
	serve func(*entity.Host)

	rejected sync.Once // reports the first invalid request

	mu    sync.Mutex
	nodes []*chatNode // those that get new requests; only the test's goroutine writes
	next  int
}

// startChatCluster starts three nodes whose sessions expire after idle.
func startChatCluster(t *testing.T, s sdk, durable bool, idle time.Duration) *chatCluster {
	t.Helper()
	c := &chatCluster{t: t, durable: durable, kind: "chat"}
	c.app = append([]string{"env", "IDLE=" + idle.String(), "ARCHIVE=archive.Add"}, s.command(t, "assistant/assistant")...)
	if !durable {
		c.app = inMemory(c.app)
	}
	c.client.Transport = &http.Transport{MaxIdleConnsPerHost: 128}
	t.Cleanup(c.client.CloseIdleConnections)
	c.startNodes()
	return c
}

func (c *chatCluster) startNodes() {
	c.t.Helper()
	c.startArchive()
	for range 3 {
		c.add()
	}
	c.awaitMembers()
	if c.durable {
		mustExecute(c.t, daemon, "store", "init", "--addr", c.nodes[0].addr)
	}
	c.settle()
}

func (c *chatCluster) startArchive() {
	c.t.Helper()
	cfg := node.Config{Name: "archive", Bind: sdkAddrs(c.t, 1)[0]}
	cfg.Limits.Damping = -1
	n, err := node.New(cfg)
	must(c.t, err)
	c.storeObserver = &storeObserver{t: c.t, n: n}
	var options []entity.HostOption
	archives := entity.New[[]transcript]("archive", entity.InMemory())
	if c.durable {
		s, err := builtin.Open(n, builtin.Config{})
		must(c.t, err)
		c.t.Cleanup(s.Close)
		archives = entity.New[[]transcript]("archive")
		c.store, options = s, append(options, entity.WithStore(s))
	}
	host := entity.NewHost(n, options...)
	entity.NewMethod[[]chatTurn, struct{}](archives, "Add").Handle(host, func(_ *entity.Context, all *[]transcript, turns *[]chatTurn) (*struct{}, error) {
		*all = append(*all, transcript{*turns, time.Now()})
		return nil, nil
	})
	entity.NewMethod[struct{}, []transcript](archives, "Read").Handle(host, func(_ *entity.Context, all *[]transcript, _ *struct{}) (*[]transcript, error) {
		return new(slices.Clone(*all)), nil
	})
	if c.serve != nil {
		c.serve(host)
	}
	c.t.Cleanup(n.Close)
	must(c.t, n.Start(c.t.Context()))
}

// add starts a new node.
func (c *chatCluster) add() *chatNode {
	c.started++
	addrs := sdkAddrs(c.t, 2)
	return c.run(fmt.Sprint("node-", c.started), addrs[0], addrs[1], c.t.TempDir())
}

// run starts a node, and sends it requests once it is ready. With the profile local, a loaded
// machine would declare live nodes dead, which loses state in memory.
func (c *chatCluster) run(name, addr, web, dir string) *chatNode {
	c.t.Helper()
	args := []string{"--join", c.n.Addr().String(), "--http", web, "--profile", "lan", "--damping", "0"}
	if c.durable {
		args = append(args, "--store", "builtin", "--data-dir", dir, "--store-replace-after", "2s")
	}
	n := &chatNode{process: start(c.t, name, addr, slices.Concat(args, c.flags, []string{"--"}, c.app)...), web: web, dir: dir}
	awaitMatch(c.t, "^200", statusAndBody("http://"+web+"/readyz"))
	c.admit(n)
	return n
}

func (c *chatCluster) admit(n *chatNode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
}

// withdraw sends no further requests to n.
func (c *chatCluster) withdraw(n *chatNode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = slices.DeleteFunc(c.nodes, func(o *chatNode) bool { return o == n })
}

// send passes the next node to request, which must return once the response has started.
func (c *chatCluster) send(request func(n *chatNode)) {
	c.mu.Lock()
	c.next++
	n := c.nodes[c.next%len(c.nodes)]
	n.sending.RLock()
	c.mu.Unlock()
	defer n.sending.RUnlock()
	request(n)
}

// leave stops a node gracefully, while it is streaming responses. No request races with the closing
// of its idle connections, whose outcome a client could not know.
func (c *chatCluster) leave(n *chatNode) {
	c.t.Helper()
	c.withdraw(n)
	n.sending.Lock()
	defer n.sending.Unlock()
	sendSignal(c.t, n.cmd.Process.Pid, syscall.SIGTERM)
	if status := n.waitExit(c.t); status != 0 {
		c.t.Fatalf("%s left with exit status %d", n.name, status)
	}
}

// crash kills a node that still gets requests, and deletes its disk.
func (c *chatCluster) crash(n *chatNode) {
	n.kill()
	must(c.t, os.RemoveAll(n.dir))
	c.withdraw(n)
}

// crashApp kills the app of each node, and then waits for their restarts.
func (c *chatCluster) crashApp(nodes ...*chatNode) {
	c.t.Helper()
	logged := map[*chatNode]int{}
	for _, n := range nodes {
		log := n.log.String()
		logged[n] = len(log)
		runs := regexp.MustCompile(`"pid":(\d+).*started the app`).FindAllStringSubmatch(log, -1)
		pid, _ := strconv.Atoi(runs[len(runs)-1][1])
		sendSignal(c.t, pid, syscall.SIGKILL)
	}
	for _, n := range nodes {
		awaitMatch(c.t, `(?s)the app exited; restarting it.*the app is healthy`, func() string { return n.log.String()[logged[n]:] })
	}
}

// leaderOrFirst returns the node that leads the store, or in memory the oldest node.
func (c *chatCluster) leaderOrFirst() *chatNode {
	if !c.durable {
		return c.nodes[0]
	}
	leader := c.awaitVoters()[0].Node
	return c.nodes[slices.IndexFunc(c.nodes, func(n *chatNode) bool { return n.name == leader })]
}

// awaitMembers waits until all nodes agree that exactly the admitted ones serve the kind.
func (c *chatCluster) awaitMembers() {
	c.t.Helper()
	all := &cluster{t: c.t, members: []*process{{name: "archive", addr: c.n.Addr().String()}}}
	for _, n := range c.nodes {
		all.members = append(all.members, n.process)
	}
	c.awaitOwners(c.kind, len(c.nodes))
	all.waitConverged(len(all.members))
}

// settle waits until the members agree and the store has all its copies.
func (c *chatCluster) settle() {
	c.t.Helper()
	c.awaitMembers()
	if c.durable && len(c.nodes) >= builtin.DefaultReplicas {
		c.awaitVoters()
	}
}

// changeApp makes the nodes that start from now on run a copy of the app with one text replaced.
func (c *chatCluster) changeApp(from, to string) {
	c.t.Helper()
	path, dir := &c.app[len(c.app)-1], c.t.TempDir()
	source, err := os.ReadFile(*path)
	must(c.t, err)
	must(c.t, os.Symlink(filepath.Join(os.Getenv("PROCTEST_SDK"), "node_modules"), filepath.Join(dir, "node_modules")))
	*path = filepath.Join(dir, filepath.Base(*path))
	must(c.t, os.WriteFile(*path, bytes.ReplaceAll(source, []byte(from), []byte(to)), 0o600))
}

// background runs goroutines until stop is called or the test finishes. stop waits for them.
func background(t *testing.T) (ctx context.Context, wg *sync.WaitGroup, stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	wg = new(sync.WaitGroup)
	stop = func() {
		cancel()
		wg.Wait()
	}
	t.Cleanup(stop)
	return ctx, wg, stop
}
