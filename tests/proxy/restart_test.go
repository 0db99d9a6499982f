//go:build process && linux

package proxy

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// slowApp answers /stream with 30 events in 3 s, /download with 2 MiB in 1 s, and the rest at once.
// It exits at SIGTERM without draining, as most apps do.
const slowApp = `require('http').createServer((req, res) => req.resume().on('end', () => {
  let [left, piece] = {'/stream': [30, 'data: x\n\n'], '/download': [8, 'x'.repeat(1 << 18)]}[req.url] ?? []
  if (!left) return res.end('ok')
  res.writeHead(200, req.url == '/stream' ? {'Content-Type': 'text/event-stream'} : {'Content-Length': 1 << 21})
  const timer = setInterval(() => { res.write(piece); if (!--left) { clearInterval(timer); res.end() } }, 100)
})).listen(process.env.PORT, '127.0.0.1')`

// TestProxyRollingRestart restarts all three nodes in turn. Clients use every proxy whose /readyz
// was 200 at its last check, as a load balancer does.
func TestProxyRollingRestart(t *testing.T) {
	t.Parallel()
	c := startProxied(t, "http", []string{"node", "-e", slowApp}, "--route", "header:X-User", "--shutdown-delay", "1s")
	ctx, stop := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer stop()
	every := func(period time.Duration, do func(turn int)) {
		all.Go(func() {
			tick := time.NewTicker(period)
			defer tick.Stop()
			for turn := 0; ctx.Err() == nil; turn++ {
				do(turn)
				<-tick.C
			}
		})
	}
	var ready [3]atomic.Bool
	var completed [4]atomic.Int64
	client := &http.Client{Timeout: testkit.Timeout, Transport: &http.Transport{MaxIdleConnsPerHost: 32}}
	defer client.CloseIdleConnections()
	for i := range ready {
		every(100*time.Millisecond, func(int) { ready[i].Store(isReady(c.Node(i))) })
		for worker := range 3 * len(completed) {
			kind := worker % len(completed)
			every(20*time.Millisecond, func(turn int) {
				if !ready[i].Load() {
					return
				}
				if err := mixedRequest(client, c.proxies[i], kind, fmt.Sprint(i, worker, turn)); err != nil {
					t.Errorf("through node-%d: %v", i+1, err)
				}
				completed[kind].Add(1)
			})
		}
	}
	for i, p := range c.Nodes() {
		streams := completed[2].Load()
		testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { return completed[2].Load() > streams+3 }, func() string { return "no stream completes" })
		if open := timeUntilClosed(c.proxies[i], func() { p.Terminate() }); open < time.Second {
			t.Errorf("requests through %s were possible for only %v of its shutdown delay", p.Name, open)
		}
		p.Start()
		awaitReady(t, p)
	}
	stop()
	all.Wait()
	t.Logf("rolling restart: %d GETs, %d POSTs, %d streams of 3 s and %d downloads", completed[0].Load(), completed[1].Load(), completed[2].Load(), completed[3].Load())
}

// timeUntilClosed calls stop, and returns how long addr has still accepted connections. A busy machine only adds to that.
func timeUntilClosed(addr string, stop func()) time.Duration {
	began := time.Now()
	closed := make(chan time.Duration, 1)
	go func() {
		for range time.Tick(20 * time.Millisecond) {
			conn, err := net.Dial("tcp", addr)
			if err != nil {
				closed <- time.Since(began)
				return
			}
			_ = conn.Close()
		}
	}()
	stop()
	return <-closed
}

// mixedRequest makes a request of one of four kinds to slowApp, and checks the length of its body.
func mixedRequest(client *http.Client, proxy string, kind int, user string) error {
	want := []struct {
		method, path string
		length       int64
	}{{"GET", "/", 2}, {"POST", "/", 2}, {"POST", "/stream", 30 * 9}, {"GET", "/download", 1 << 21}}[kind]
	r, err := http.NewRequest(want.method, "http://"+proxy+want.path, strings.NewReader(strings.Repeat("x", 100*strings.Count(want.method, "POST"))))
	if err != nil {
		return err
	}
	r.Header.Set("X-User", user)
	resp, err := client.Do(r)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if n, err := io.Copy(io.Discard, resp.Body); err != nil || n != want.length || resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s, %d bytes, %v", want.method, want.path, resp.Status, n, err)
	}
	return nil
}
