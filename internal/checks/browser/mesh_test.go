//go:build process

package browser

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/freeport"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
)

const members = 5

// injection is a zone name that attempts cross-site scripting.
const injection = `<img src=x onerror=window.owned=1>`

// cluster is a set of meshnode processes with an app that serves cart.*.
type cluster struct {
	t       *testing.T
	program string // path of the meshnode binary
	procs   []*exec.Cmd
	addrs   []string
	urls    []string
	ready   atomic.Bool  // whether the app accepts orders
	orders  atomic.Int64 // number of accepted orders
}

// newCluster returns a cluster without members. It builds meshnode, unless PROCTEST_PROGRAMS names a
// directory that has it.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	if dir := os.Getenv("PROCTEST_PROGRAMS"); dir != "" {
		return &cluster{t: t, program: filepath.Join(dir, "meshnode")}
	}
	c := &cluster{t: t, program: filepath.Join(t.TempDir(), "meshnode")}
	if out, err := exec.Command("go", "-C", "../../..", "build", "-o", c.program, "./cmd/meshnode").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return c
}

func startCluster(t *testing.T) *cluster {
	t.Helper()
	c := newCluster(t)
	app := httptest.NewServer(http.HandlerFunc(c.serve))
	t.Cleanup(app.Close)
	c.addrs = freeAddrs(t, members)
	for i, web := range freeAddrs(t, members) {
		args := []string{"--expect", fmt.Sprint(members), "--http", web, "--app", app.URL, "--serve", "cart.*,order.*"}
		if args = append(args, "--store", "builtin"); i < 3 { // the tests kill only later ones
			args = append(args, "--data-dir", t.TempDir())
		}
		if i == 0 {
			args = append(args, "--bootstrap")
		}
		c.urls = append(c.urls, "http://"+web)
		c.start(fmt.Sprintf("node-%d", i+1), []string{"west", "east", "north"}[i%3], c.addrs[i], args...)
	}
	for _, url := range c.urls {
		testkit.Eventually(t, testkit.Timeout, url+"/readyz", func() bool { return c.status("GET", url+"/readyz", "") == 200 })
	}
	if out, err := exec.Command(c.program, "store", "init", "--addr", c.addrs[0]).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	return c
}

// profile returns the members' profile. With Local, a busy browser could miss a frozen member before
// the others declare it dead.
func profile() membership.Profile {
	if testkit.EnforcesTargets() {
		return membership.Local
	}
	return membership.LAN
}

// start starts a member.
func (c *cluster) start(name, zone, addr string, more ...string) {
	args := []string{"run", "--name", name, "--cluster", "shop", "--bind", addr, "--join", c.addrs[0], "--profile", profile().String(), "--log-level", "warn", "--zone", zone}
	var log bytes.Buffer
	p := exec.Command(c.program, append(args, more...)...)
	p.Stderr = &log
	if err := p.Start(); err != nil {
		c.t.Fatal(err)
	}
	c.procs = append(c.procs, p)
	c.t.Cleanup(func() {
		_ = p.Process.Kill()
		_ = p.Wait() // killed
		if c.t.Failed() {
			c.t.Logf("%s:\n%s", name, log.String()[max(log.Len()-2000, 0):])
		}
	})
}

// serve is the app's handler. It rejects orders until ready is set.
func (c *cluster) serve(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	w.Header().Set("Content-Type", "application/json")
	switch {
	case r.URL.Path == "/order.Place" && !c.ready.Load():
		w.WriteHeader(http.StatusBadRequest)
		fmt.Fprint(w, `{"detail":"the shop is closed"}`)
		return
	case r.URL.Path == "/order.Place":
		c.orders.Add(1)
	case r.URL.Path == "/cart.Add":
		<-time.After(rand.N(4 * time.Millisecond))
	}
	fmt.Fprint(w, `{"items":3}`)
}

// load sends calls until the test finishes.
func (c *cluster) load() {
	go func() {
		for i := 0; c.t.Context().Err() == nil; i++ {
			method := []string{"cart.Show", "cart.Add", "cart.Show"}[rand.N(3)]
			c.status("POST", fmt.Sprintf("%s/v1/call/%s?key=user-%d", c.urls[i%(members-1)], method, rand.N(10_000)), `{"item":"tea"}`)
			<-time.After(rand.N(16 * time.Millisecond))
		}
	}()
}

// status makes a request and returns the HTTP status, or 0 if the request fails.
func (c *cluster) status(method, url, body string, headers ...string) int {
	r, err := http.NewRequestWithContext(c.t.Context(), method, url, strings.NewReader(body))
	if err != nil {
		return 0
	}
	for i := 0; i+1 < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		return 0
	}
	defer resp.Body.Close()
	_, _ = io.Copy(io.Discard, resp.Body)
	return resp.StatusCode
}

// owners returns a key's owners according to `meshnode owner`.
func (c *cluster) owners(key string) []string {
	c.t.Helper()
	out, err := exec.Command(c.program, "owner", key, "--owners", "4", "--addr", c.addrs[1], "-o", "json").Output()
	var reply []struct{ Owners []string }
	if err == nil {
		err = json.Unmarshal(out, &reply)
	}
	if err != nil || len(reply) != 1 {
		c.t.Fatalf("meshnode owner: %v: %s", err, out)
	}
	return reply[0].Owners
}

// freeAddrs returns n unused loopback addresses.
func freeAddrs(t *testing.T, n int) (addrs []string) {
	t.Helper()
	var reserved freeport.Set
	t.Cleanup(reserved.Release)
	for range n {
		addr, err := reserved.Reserve(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		addrs = append(addrs, addr.String())
	}
	return addrs
}
