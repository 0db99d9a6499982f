//go:build process && linux

package proxy

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/tests/workload"
)

// proxied has the proxies of a cluster in which each node has a child app.
type proxied struct {
	*fixture.Cluster
	scheme  string   // of the apps' fixed URLs; empty if the nodes choose the ports
	proxies []string // ip:port, by the node's index
}

// startProxied starts three nodes, and has room for a fourth.
func startProxied(t *testing.T, scheme string, app []string, flags ...string) *proxied {
	t.Helper()
	c := &proxied{fixture.NewCluster(t, fixture.Config{HTTP: true, App: app, Flags: flags}), scheme, fixture.FreeAddrs(t, 4)}
	for range 3 {
		c.add()
	}
	c.AwaitConverged()
	return c
}

func (c *proxied) add() {
	flags := []string{"--proxy", c.proxies[len(c.Nodes())]}
	if c.scheme != "" {
		flags = append(flags, "--app", c.scheme+"://"+fixture.FreeAddr(c.T))
	}
	awaitReady(c.T, c.Add(flags...))
}

func isReady(n *fixture.Node) bool {
	return strings.HasPrefix(fixture.StatusAndBody(n.URL+"/readyz")(), "200")
}

func awaitReady(t *testing.T, n *fixture.Node) {
	t.Helper()
	testkit.Eventually(t, testkit.Timeout, n.Name+" is ready", func() bool { return isReady(n) })
}

// startChats starts testdata/chat.
func startChats(t *testing.T) *proxied {
	t.Helper()
	c := startProxied(t, "", []string{"node", fixture.Testdata("chat/chat.js")}, "--route", "path:/rooms/{key}/**")
	c.share(3)
	return c
}

// share waits until all proxies route the chat rooms consistently to n nodes.
func (c *proxied) share(n int) {
	c.T.Helper()
	c.AwaitConverged()
	var last string
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
		last = c.checkRouting(n)
		return last == ""
	}, func() string { return last })
}

// checkRouting returns "" if all proxies route each chat room to the same node and n nodes have
// rooms. Otherwise it describes the problem.
func (c *proxied) checkRouting(n int) string {
	all := make(map[string]bool)
	for i := range 40 {
		room, at := fmt.Sprint("/rooms/", i), ""
		for _, proxy := range c.proxies[:n] {
			resp, err := http.Get("http://" + proxy + room)
			if err != nil {
				return err.Error()
			}
			_, _ = io.Copy(io.Discard, resp.Body)
			_ = resp.Body.Close()
			by := resp.Header.Get("Mesh-Node")
			if resp.StatusCode != 200 || at != "" && at != by {
				return fmt.Sprintf("%s: %s by %s, and by %s", room, resp.Status, by, at)
			}
			at = by
		}
		all[at] = true
	}
	if len(all) != n {
		return fmt.Sprintf("%d nodes have rooms", len(all))
	}
	return ""
}

// load sends GETs and POSTs through the proxies of some nodes.
func (c *proxied) load(through ...int) *workload.Requests {
	return workload.StartRequests(c.T, message, func(room int) (method, url string) {
		method = []string{http.MethodGet, http.MethodPost}[rand.IntN(2)]
		return method, fmt.Sprintf("http://%s/rooms/%d", c.proxies[through[rand.IntN(len(through))]], room)
	})
}

var message = strings.Repeat("x", 100)

// hold returns once the owner's app has received a request that it never answers. Any app would answer a
// retry. The channel receives the result of workload.Request.
func (c *proxied) hold(method, owner string) <-chan string {
	c.T.Helper()
	var room string
	rooms := 0
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
		rooms++
		room = fmt.Sprintf("http://%s/rooms/%d", c.proxies[0], rooms)
		resp, err := http.Head(room)
		return err == nil && resp.Body.Close() == nil && resp.Header.Get("Mesh-Node") == owner
	}, func() string { return owner + " has no room" })
	file, result := filepath.Join(c.T.TempDir(), "received"), make(chan string, 1)
	go func() { result <- workload.Request(method, room+"?hold="+url.QueryEscape(file), message) }()
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
		_, err := os.Stat(file)
		return err == nil
	}, func() string { return "no app has received the " + method })
	return result
}

// TestProxyUnderLoad restarts nodes and their apps, and kills one, under requests with mixed HTTP
// methods.
func TestProxyUnderLoad(t *testing.T) {
	t.Parallel()
	c := startChats(t)
	for _, step := range []struct{ restarted, other int }{{2, 1}, {1, 2}} {
		load := c.load(0, step.other)
		c.Node(step.restarted).Restart()
		c.share(3)
		load.Check()
	}

	const unknown = "POST: 502 unknown "
	load := c.load(0, 1)
	get, post := c.hold(http.MethodGet, "node-3"), c.hold(http.MethodPost, "node-3")
	c.Named("node-3").Kill()
	c.AwaitConverged()
	load.Check(unknown)
	if problem := <-get; problem != "" {
		t.Errorf("the GET in flight was not retried: %s", problem)
	}
	if problem := <-post; !strings.HasPrefix(problem, unknown) {
		t.Errorf("the POST in flight has the error %q, want 502 with an unknown outcome", problem)
	}
}

// enter connects to a chat room, retrying on failure. It also returns the process that serves the
// room.
func (c *proxied) enter(ctx context.Context, through int, room string) (*websocket.Conn, string) {
	for again := time.NewTicker(10 * time.Millisecond); ctx.Err() == nil; <-again.C {
		conn, _, err := websocket.Dial(ctx, "ws://"+c.proxies[through]+"/rooms/"+room, nil)
		if err == nil {
			if _, hello, err := conn.Read(ctx); err == nil {
				_, pid, _ := strings.Cut(string(hello), "process ")
				return conn, pid
			}
			_ = conn.CloseNow()
		}
	}
	return nil, ""
}

// TestProxyRooms connects 50 clients to ten chat rooms. When a node leaves, the clients of each of
// its rooms must reconnect to the same new node.
func TestProxyRooms(t *testing.T) {
	t.Parallel()
	c := startChats(t)
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	untilExit, exited := context.WithCancel(ctx)
	defer exited()
	const people, rooms = 50, 10
	var leaving atomic.Int64 // when the node began to leave, in Unix nanoseconds
	var mu sync.Mutex
	at, slowest, moved := make(map[string]map[string]bool), time.Duration(0), 0
	var inside, back, all sync.WaitGroup
	inside.Add(people)
	back.Add(people)
	for i := range people {
		all.Go(func() {
			through, room := i%3, fmt.Sprint(i%rooms)
			conn, first := c.enter(ctx, through, room)
			inside.Done()
			for open := conn != nil; open; { // until the room moves or the node has exited
				_, _, err := conn.Read(untilExit)
				open = err == nil
			}
			_ = conn.CloseNow()
			next, now := c.enter(ctx, 0, room)
			if next != nil {
				defer next.CloseNow()
			}
			mu.Lock()
			if at[room] == nil {
				at[room] = make(map[string]bool)
			}
			at[room][now] = true
			if now != first {
				moved++
				slowest = max(slowest, time.Duration(time.Now().UnixNano()-leaving.Load()))
			}
			mu.Unlock()
			back.Done()
			back.Wait()
		})
	}
	inside.Wait()
	leaver := c.Node(2)
	leaving.Store(time.Now().UnixNano())
	leaver.Terminate()
	exited()
	all.Wait()
	for room, processes := range at {
		if len(processes) != 1 {
			t.Errorf("room %s is divided: %v", room, processes)
		}
	}
	if moved == 0 || ctx.Err() != nil {
		t.Errorf("%d people moved: %v", moved, ctx.Err())
	}
	t.Logf("a node leaves: %d of %d WebSockets moved with their rooms, the last was back after %v", moved, people, slowest.Round(time.Millisecond))
}
