//go:build process && linux

package chat

import (
	"bytes"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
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
func forChatSetups(t *testing.T, onStore int, test func(t *testing.T, s entityfixture.SDK, durable bool)) {
	t.Parallel()
	for i, s := range entityfixture.SDKs {
		for store, durable := range map[string]bool{"builtin": true, "memory": false} {
			if durable == (i == onStore) || testkit.Size(false, true) {
				t.Run(s.Name+"/"+store, func(t *testing.T) {
					t.Parallel()
					test(t, s, durable)
				})
			}
		}
	}
}

// chatNode is one run of a node with the chat app.
type chatNode struct {
	*fixture.Node
	// sending is held for reading from the choice of this node until the start of its response.
	sending sync.RWMutex
	turns   sync.WaitGroup // in-flight turns; added to while sending is held
}

// balancer is the clients' load balancer, in front of nodes that run testdata/assistant. The member in the test's
// process serves the archive. Only the test's goroutine starts and stops processes.
type balancer struct {
	*entityfixture.Cluster
	durable bool
	client  http.Client

	rejected sync.Once // reports the first invalid request

	mu    sync.Mutex
	nodes []*chatNode // those that get new requests; only the test's goroutine writes
	next  int
}

// startChat starts three nodes whose sessions expire after idle.
func startChat(t *testing.T, s entityfixture.SDK, durable bool, idle time.Duration) *balancer {
	t.Helper()
	// The short timeouts of --profile local would declare live nodes dead on a busy machine, and in-memory state would be lost.
	cfg := fixture.Config{HTTP: true, Flags: []string{"--profile", "lan", "--damping", "0"}}
	cfg.App = s.Command(t, "assistant/assistant", "IDLE="+idle.String(), "ARCHIVE=archive.Add")
	if durable {
		cfg.Store = fixture.Builtin
		cfg.Flags = append(cfg.Flags, "--store-replace-after", "2s")
	} else {
		cfg.Env = []string{"STORAGE=memory"}
	}
	c := &balancer{Cluster: entityfixture.StartCluster(t, 3, cfg), durable: durable}
	c.client.Transport = &http.Transport{MaxIdleConnsPerHost: 128}
	t.Cleanup(c.client.CloseIdleConnections)
	c.StartLocal(node.Config{}, c.serveArchive)
	for _, n := range c.Nodes() {
		c.admitOnceReady(n)
	}
	c.Settle("chat")
	return c
}

func (c *balancer) serveArchive() {
	var options []entity.HostOption
	archives := entity.New[[]transcript]("archive", entity.InMemory())
	if c.durable {
		archives = entity.New[[]transcript]("archive")
		options = append(options, entity.WithStore(c.Records))
	}
	host := entity.NewHost(c.Local, options...)
	entity.NewMethod[[]chatTurn, struct{}](archives, "Add").Handle(host, func(_ *entity.Context, all *[]transcript, turns *[]chatTurn) (*struct{}, error) {
		*all = append(*all, transcript{*turns, time.Now()})
		return nil, nil
	})
	entity.NewMethod[struct{}, []transcript](archives, "Read").Handle(host, func(_ *entity.Context, all *[]transcript, _ *struct{}) (*[]transcript, error) {
		return new(slices.Clone(*all)), nil
	})
}

// add starts a new node.
func (c *balancer) add() { c.admitOnceReady(c.Add()) }

func (c *balancer) admitOnceReady(n *fixture.Node) {
	c.T.Helper()
	fixture.AwaitMatch(c.T, "^200", fixture.StatusAndBody(n.URL+"/readyz"))
	c.admit(&chatNode{Node: n})
}

func (c *balancer) admit(n *chatNode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = append(c.nodes, n)
}

// withdraw sends no further requests to n.
func (c *balancer) withdraw(n *chatNode) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes = slices.DeleteFunc(c.nodes, func(o *chatNode) bool { return o == n })
}

// send passes the next node to request, which must return once the response has started.
func (c *balancer) send(request func(n *chatNode)) {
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
func (c *balancer) leave(n *chatNode) {
	c.T.Helper()
	c.withdraw(n)
	n.sending.Lock()
	defer n.sending.Unlock()
	n.Terminate()
}

// crash kills a node that still gets requests, for good.
func (c *balancer) crash(n *chatNode) {
	n.Kill()
	c.Remove(n.Node)
	c.withdraw(n)
}

// leaderOrFirst returns the node that leads the store, or in memory the oldest node.
func (c *balancer) leaderOrFirst() *chatNode {
	if !c.durable {
		return c.nodes[0]
	}
	leader := c.AwaitVoters()[0].Node
	return c.nodes[slices.IndexFunc(c.nodes, func(n *chatNode) bool { return n.Name == leader })]
}

// changeApp makes new nodes run a copy of the app with one text replaced.
func (c *balancer) changeApp(from, to string) {
	c.T.Helper()
	c.App = slices.Clone(c.App)
	path, dir := &c.App[len(c.App)-1], c.T.TempDir()
	source, err := os.ReadFile(*path)
	fixture.Must(c.T, err)
	fixture.Must(c.T, os.Symlink(filepath.Join(entityfixture.Apps(c.T), "node_modules"), filepath.Join(dir, "node_modules")))
	*path = filepath.Join(dir, filepath.Base(*path))
	fixture.Must(c.T, os.WriteFile(*path, bytes.ReplaceAll(source, []byte(from), []byte(to)), 0o600))
}
