//go:build process

package proctest

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// chats is a cluster in which each node runs testdata/chat behind its proxy.
type chats struct {
	*cluster
	proxies map[string]string // ip:port, by the name of the node
	client  http.Client
}

func startChats(t *testing.T, n int) *chats {
	t.Helper()
	if _, err := exec.LookPath("node"); err != nil {
		t.Fatal("this test needs Node.js (Debian: nodejs)")
	}
	c := &chats{cluster: &cluster{t: t}, proxies: make(map[string]string)}
	c.client.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
	t.Cleanup(c.client.CloseIdleConnections)
	addrs := freeAddrs(t, 2*n)
	for i := range n {
		name := fmt.Sprintf("node-%d", i+1)
		c.proxies[name] = addrs[n+i]
		c.startNode(name, addrs[i])
	}
	c.share(n)
	return c
}

// startNode starts a node and its app.
func (c *chats) startNode(name, addr string) {
	c.t.Helper()
	chat, err := filepath.Abs("testdata/chat/chat.js")
	if err != nil {
		c.t.Fatal(err)
	}
	args := []string{"--proxy", c.proxies[name], "--route", "path:/rooms/{key}/**"}
	if len(c.members) > 0 {
		args = append(args, "--join", c.members[0].addr)
	} else {
		args = append(args, "--bootstrap")
	}
	c.members = append(c.members, start(c.t, name, addr, append(args, "--", "node", chat)...))
}

// share waits until all proxies route the chat rooms consistently to n nodes.
func (c *chats) share(n int) {
	c.t.Helper()
	c.waitConverged(n)
	c.waitAppsHealthy()
	var last string
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		last = c.checkRouting(n)
		return last == ""
	}, func() string { return last })
}

// checkRouting returns "" if all proxies route each chat room to the same node and n nodes have
// rooms. Otherwise it describes the problem.
func (c *chats) checkRouting(n int) string {
	all := make(map[string]bool)
	for i := range 40 {
		room, at := fmt.Sprint("/rooms/", i), ""
		for _, p := range c.members {
			resp, err := c.client.Get("http://" + c.proxies[p.name] + room)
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

// load requests 500 rooms through the given proxies until the returned function is called. That
// function returns the number of requests and the failures by method and status.
func (c *chats) load(through ...string) func() (requests int64, failed map[string]int) {
	var requests atomic.Int64
	var mu sync.Mutex
	failed := make(map[string]int)
	quit, wg := make(chan struct{}), sync.WaitGroup{}
	for i := range 8 {
		wg.Go(func() {
			tick := time.NewTicker(16 * time.Millisecond) // 500 requests a second in all
			defer tick.Stop()
			for n := i; ; n += 8 {
				select {
				case <-quit:
					return
				case <-tick.C:
				}
				method := []string{http.MethodGet, http.MethodPost}[n/8%2]
				if problem := c.request(method, fmt.Sprintf("http://%s/rooms/%d", c.proxies[through[n%len(through)]], n%500)); problem != "" {
					mu.Lock()
					failed[method+": "+problem]++
					mu.Unlock()
				}
				requests.Add(1)
			}
		})
	}
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool { return requests.Load() > 200 }, func() string { return "the load does not get going" })
	return func() (int64, map[string]int) {
		close(quit)
		wg.Wait()
		return requests.Load(), failed
	}
}

// request makes one request and describes its failure, or returns "".
func (c *chats) request(method, target string) string {
	r, err := http.NewRequest(method, target, strings.NewReader(strings.Repeat("x", 100)))
	if err != nil {
		return err.Error()
	}
	resp, err := c.client.Do(r)
	if err != nil {
		return err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	switch {
	case err != nil:
		return err.Error()
	case resp.StatusCode != 200:
		return fmt.Sprint(resp.StatusCode, " ", resp.Header.Get("Mesh-Outcome"), " ", string(text))
	}
	return ""
}

// hold returns once the owner's app has received a request that it never answers. Any app would answer a
// retry. The channel receives the result of request.
func (c *chats) hold(method, through, owner string) <-chan string {
	c.t.Helper()
	var room string
	rooms := 0
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		rooms++
		room = fmt.Sprintf("http://%s/rooms/%d", c.proxies[through], rooms)
		resp, err := c.client.Head(room)
		return err == nil && resp.Body.Close() == nil && resp.Header.Get("Mesh-Node") == owner
	}, func() string { return owner + " has no room" })
	file, result := filepath.Join(c.t.TempDir(), "received"), make(chan string, 1)
	go func() { result <- c.request(method, room+"?hold="+url.QueryEscape(file)) }()
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		_, err := os.Stat(file)
		return err == nil
	}, func() string { return "no app has received the " + method })
	return result
}

// TestProxyUnderLoad restarts nodes and their apps, and kills one, under requests with mixed HTTP
// methods.
func TestProxyUnderLoad(t *testing.T) {
	c := startChats(t, 3)
	for _, p := range []*process{c.members[2], c.members[1]} {
		others := []string{"node-1", "node-2"}
		if p.name == "node-2" {
			others = []string{"node-1", "node-3"}
		}
		stop := c.load(others...)
		if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if status := p.waitExit(t); status != 0 {
			t.Errorf("%s exited with status %d", p.name, status)
		}
		c.drop(p)
		c.startNode(p.name, p.addr)
		c.share(3)
		requests, failed := stop()
		if len(failed) > 0 {
			t.Errorf("restart of %s: %v", p.name, failed)
		}
		t.Logf("restart of %s and its program: %d requests, %d failed", p.name, requests, len(failed))
	}
	stop := c.load("node-1", "node-2")
	get, post := c.hold(http.MethodGet, "node-1", "node-3"), c.hold(http.MethodPost, "node-1", "node-3")
	for _, p := range c.members {
		if p.name == "node-3" {
			p.kill()
			c.drop(p)
		}
	}
	c.waitConverged(2)
	requests, failed := stop()
	if problem := <-get; problem != "" {
		t.Errorf("the GET in flight was not retried: %s", problem)
	}
	if problem := <-post; !strings.HasPrefix(problem, "502 unknown ") {
		t.Errorf("the POST in flight has the error %q, want 502 with an unknown outcome", problem)
	}
	unknown := 0
	for what, n := range failed {
		if !strings.HasPrefix(what, "POST: 502 unknown ") {
			t.Errorf("kill -9: %d times %s", n, what)
		}
		unknown += n
	}
	t.Logf("kill -9 of a node and its program: %d requests, no GET failed, %d POSTs have an unknown outcome", requests, unknown)
}

// enter connects to a chat room, retrying on failure. It also returns the process that serves the
// room.
func (c *chats) enter(ctx context.Context, through, room string) (*websocket.Conn, string) {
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
	c := startChats(t, 3)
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
			through, room := fmt.Sprint("node-", i%3+1), fmt.Sprint(i%rooms)
			conn, first := c.enter(ctx, through, room)
			inside.Done()
			for open := conn != nil; open; { // until the room moves or the node has exited
				_, _, err := conn.Read(untilExit)
				open = err == nil
			}
			_ = conn.CloseNow()
			next, now := c.enter(ctx, "node-1", room)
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
	leaver := c.members[2]
	leaving.Store(time.Now().UnixNano())
	if err := leaver.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if status := leaver.waitExit(t); status != 0 {
		t.Errorf("%s exited with status %d", leaver.name, status)
	}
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
