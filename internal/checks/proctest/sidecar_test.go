//go:build process

package proctest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
)

// sidecars is a cluster in which each node runs a copy of an app.
type sidecars struct {
	*cluster
	program []string
	ready   string // method used to check that the app is serving
	request string // body of every call
	flags   []string
	http    map[string]string // gateway URL by node name
	client  http.Client
}

// startSidecars starts n nodes that each run an app from testdata/, and waits until all apps are
// serving.
func startSidecars(t *testing.T, n int, python, program, ready, request string, flags ...string) *sidecars {
	t.Helper()
	path, err := filepath.Abs("testdata/" + program)
	if err != nil {
		t.Fatal(err)
	}
	c := &sidecars{
		cluster: &cluster{t: t}, http: make(map[string]string),
		program: []string{"--", python, path}, ready: ready, request: request, flags: flags,
	}
	c.client.Transport = &http.Transport{MaxIdleConnsPerHost: 64}
	t.Cleanup(c.client.CloseIdleConnections)
	addrs := freeAddrs(t, 2*n)
	for i := range n {
		name := fmt.Sprintf("node-%d", i+1)
		c.http[name] = "http://" + addrs[n+i]
		c.add(name, addrs[i], c.args(name)...)
	}
	c.waitConverged(n)
	for _, p := range c.members {
		c.serves(p.name)
	}
	return c
}

// args returns the arguments of a node.
func (c *sidecars) args(name string) []string {
	return append([]string{"--http", strings.TrimPrefix(c.http[name], "http://")}, c.flags...)
}

// add starts a node and its app.
func (c *sidecars) add(name, addr string, args ...string) *process {
	c.t.Helper()
	if len(c.members) > 0 {
		args = append(args, "--join", c.members[0].addr)
	} else {
		args = append(args, "--bootstrap")
	}
	p := start(c.t, name, addr, append(args, c.program...)...)
	c.members = append(c.members, p)
	return p
}

// waitAppsHealthy waits until each node has announced a healthy app. Until the first does, all
// nodes share the keys; then the keys move to that node.
func (c *cluster) waitAppsHealthy() {
	c.t.Helper()
	for _, p := range c.members {
		testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool { return strings.Contains(p.log.String(), "the app is healthy") },
			func() string { return "the app of " + p.name + " is not healthy" })
	}
}

// serves waits until the named node's app serves calls.
func (c *sidecars) serves(name string) {
	c.t.Helper()
	c.waitAppsHealthy()
	var last string
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		status, text, err := c.call(c.http[name], c.ready+"?peer="+name)
		last = fmt.Sprint(status, text, err)
		return status == 200
	}, func() string { return "the program beside " + name + " does not serve: " + last })
}

// call makes a call over HTTP.
func (c *sidecars) call(url, what string) (status int, text string, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), testkit.Timeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, url+"/v1/call/"+what, strings.NewReader(c.request))
	if err != nil {
		return 0, "", err
	}
	resp, err := c.client.Do(r)
	if err != nil {
		return 0, "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, string(body), err
}

// put calls a method for many customers through the given nodes until the returned function is
// called. No call may fail. That function returns the number of calls and the highest latency.
func (c *sidecars) put(what string, through ...string) func() (calls int64, longest time.Duration) {
	var calls, slowest atomic.Int64
	quit, wg := make(chan struct{}), sync.WaitGroup{}
	for i := range 8 {
		wg.Go(func() {
			tick := time.NewTicker(16 * time.Millisecond) // 500 calls a second in all
			defer tick.Stop()
			for n := i; ; n += 8 {
				select {
				case <-quit:
					return
				case <-tick.C:
				}
				began := time.Now()
				status, text, err := c.call(c.http[through[n%len(through)]], fmt.Sprintf("%s&key=customer-%d", what, n%500))
				if took := int64(time.Since(began)); took > slowest.Load() {
					slowest.Store(took)
				}
				if calls.Add(1); status != 200 || err != nil {
					c.t.Errorf("%s: %d %s %v", what, status, text, err)
				}
			}
		})
	}
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool { return calls.Load() > 200 }, func() string { return "the load does not get going" })
	return func() (int64, time.Duration) {
		close(quit)
		wg.Wait()
		return calls.Load(), time.Duration(slowest.Load())
	}
}

// checkRouting returns "" if each customer reaches the same process through every node, and not all
// reach the same one. Otherwise it describes the problem.
func (c *sidecars) checkRouting() string {
	all := make(map[float64]bool)
	for i := range 20 {
		customer, served := fmt.Sprintf("customer-%d", i), 0.0
		for _, url := range c.http {
			var cart struct {
				Served float64 `json:"served_by"`
			}
			status, text, err := c.call(url, "cart.Show?key="+customer)
			switch {
			case err != nil || status != 200 || json.Unmarshal([]byte(text), &cart) != nil:
				return fmt.Sprintf("%s: %d %s %v", customer, status, text, err)
			case served != 0 && served != cart.Served:
				return fmt.Sprintf("%s is served by the processes %v and %v", customer, served, cart.Served)
			}
			served = cart.Served
		}
		all[served] = true
	}
	if len(all) != len(c.http) {
		return fmt.Sprintf("%d processes serve", len(all))
	}
	return ""
}

// TestSidecar runs the Python cart app on three nodes under load. It kills one node, then restarts
// each in turn.
func TestSidecar(t *testing.T) {
	c := startSidecars(t, 3, "python3", "cart/cart.py", "cart.Show", `{"item":"tea"}`, "--serve", "cart.*")
	var last string
	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { // wait until all nodes see all apps as healthy
		last = c.checkRouting()
		return last == ""
	}, func() string { return last })

	stop := c.put("cart.Show?idempotent&timeout="+testkit.TargetTimeout(node.DefaultCallTimeout).String(), "node-1", "node-2")
	killed := c.members[2]
	killed.kill()
	c.drop(killed)
	c.waitConverged(2)
	calls, longest := stop()
	t.Logf("kill -9 of a node and its program: %d idempotent calls, none failed, the longest took %v", calls, longest.Round(time.Millisecond))
	c.add(killed.name, killed.addr, c.args(killed.name)...)
	c.waitConverged(3)
	c.serves(killed.name)

	for _, p := range []*process{c.members[2], c.members[1]} {
		others := []string{"node-1", "node-2"}
		if p.name == "node-2" {
			others = []string{"node-1", "node-3"}
		}
		stop := c.put("cart.Add?timeout="+testkit.TargetTimeout(9*time.Second).String(), others...)
		if err := p.cmd.Process.Signal(syscall.SIGTERM); err != nil {
			t.Fatal(err)
		}
		if status := p.waitExit(t); status != 0 {
			t.Errorf("%s exited with status %d", p.name, status)
		}
		c.drop(p)
		c.add(p.name, p.addr, c.args(p.name)...)
		c.waitConverged(3)
		c.serves(p.name)
		calls, longest := stop()
		t.Logf("restart of %s and its program: %d calls of a method that must not be repeated, none failed, the longest took %v", p.name, calls, longest.Round(time.Millisecond))
	}
}

// TestSidecarLanguages checks that the cart app behaves the same in the other languages.
func TestSidecarLanguages(t *testing.T) {
	for _, one := range []struct{ runs, program string }{
		{"python3", "cart/cart.py"}, {"node", "cart/cart.js"}, {"ruby", "cart/cart.rb"},
	} {
		t.Run(one.program, func(t *testing.T) {
			c := startSidecars(t, 2, one.runs, one.program, "cart.Show", `{"item":"tea"}`, "--serve", "cart.*")
			var last string
			testkit.EventuallyWithReason(t, testkit.Timeout, func() bool {
				last = c.checkRouting()
				return last == ""
			}, func() string { return last })
			for i, want := range []string{`{"items":{"tea":1},`, `{"items":{"tea":2},`} {
				url := c.http[fmt.Sprint("node-", i+1)]
				if status, text, err := c.call(url, "cart.Add?key=J%C3%BCrgen%20%2B1"); err != nil || status != 200 || !strings.HasPrefix(text, want) {
					t.Errorf("%d %s %v; want %s", status, text, err, want)
				}
				if status, text, err := c.call(url, "cart.Drop?key=a"); err != nil || status != 501 || !strings.Contains(text, "there is no cart.Drop") {
					t.Errorf("a method that there is not: %d %s %v", status, text, err)
				}
			}
			c.request = `{"n":1}`
			if status, text, err := c.call(c.http["node-1"], "cart.Add?key=a"); err != nil || status != 400 || !strings.Contains(text, "want an item") {
				t.Errorf("a request without an item: %d %s %v", status, text, err)
			}
		})
	}
}
