//go:build unix

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// abuseRate is how many requests the hostile user starts per second, at most: twice their limit.
const abuseRate = 200

func usersCommand() *cobra.Command {
	var binary string
	cmd := benchkit.Comparison{
		Name:        "users",
		Summary:     "The cost of Authorize, and a user's calls while another abuses each permission; needs npm",
		Rounds:      5,
		Window:      time.Second,
		QuickWindow: 100 * time.Millisecond,
		NoProfile:   true,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.makeDir()
			b := c.buildMeshnode(ctx, binary)
			tokens := c.issueTokens(roomSize)
			var table benchkit.RangeTable
			c.measureAbuse(ctx, b, tokens, o.Window, &table)
			c.measureAuthorize(ctx, b, tokens, o, &table, "node", "users.mjs")
			c.measureAuthorize(ctx, b, tokens, o, &table, "python3", "users.py")
			fmt.Fprintf(out, "one node with the built-in store, without TLS; %s\n\n", benchkit.RoundsText(o.Rounds))
			c.check(table.Write(out))
		}),
	}.Command()
	addBinaryFlag(cmd, &binary)
	return cmd
}

func (c *storeCluster) startDurableForUsers(ctx context.Context, b build, runtime, app string) userNode {
	dir := filepath.Join(c.dir, fmt.Sprint("data-", time.Now().UnixNano()))
	return c.startForUsers(ctx, b, "--bootstrap", "--store", "builtin", "--store-replicas", "1", "--data-dir", dir,
		"--", runtime, filepath.Join(b.apps, app))
}

// measureAuthorize compares two kinds that differ only in Authorize.
func (c *storeCluster) measureAuthorize(ctx context.Context, b build, tokens []string, o benchkit.Options, table *benchkit.RangeTable, runtime, app string) {
	_, stop := c.newCluster()
	defer stop()
	ctx, cancel := context.WithCancel(ctx) // closes the sockets
	defer cancel()
	n := c.startDurableForUsers(ctx, b, runtime, app)
	pages := c.openPages(ctx, n.publicURL, tokens)
	rate := func(kind string) float64 { return c.socketRate(ctx, kind, pages, 1, o.Window) }
	rate("room") // warms up
	rate("guarded")
	for range o.Rounds { // The order cancels a drift.
		without := rate("room")
		with := rate("guarded") + rate("guarded")
		without += rate("room")
		table.Add(runtime+": calls/s without Authorize", without/2)
		table.Add(runtime+": time per call with it, %", 100*without/with)
	}
	for i, kind := range []string{"room", "guarded"} {
		c.eachPage(pages, func(_ int, p *page) error {
			return p.exchange(fmt.Appendf(nil, `{"id":%d,"subscribe":{"kind":%q,"key":"0"}}`, 100+i, kind), 1, `"open"`)
		})
		h := c.measureRoom(ctx, n.publicURL, kind, pages, 4*o.Window)
		table.Add(runtime+": "+kind+" of 1,000, 20 commits/s: p50, ms", millis(h.Quantile(0.5)))
		table.Add(runtime+": "+kind+" of 1,000, 20 commits/s: p99, ms", millis(h.Quantile(0.99)))
	}
}

// measureAbuse times one user's calls: for 15 windows alone, and for 60 beside a hostile user. Any failure ends the run.
func (c *storeCluster) measureAbuse(ctx context.Context, b build, tokens []string, window time.Duration, table *benchkit.RangeTable) {
	_, stop := c.newCluster()
	defer stop()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	n := c.startDurableForUsers(ctx, b, "node", "users.mjs")
	pages := c.openPages(ctx, n.publicURL, tokens)
	c.eachPage(pages, func(i int, p *page) error {
		return p.exchange(fmt.Appendf(nil, `{"id":1,"call":{"method":"doc.Edit","key":"%d"}}`, i), 1, `"reply"`)
	})
	c.eachPage(pages[1:], func(_ int, p *page) error { return p.conn.CloseNow() })
	p99 := func(d time.Duration) float64 {
		var h benchkit.Histogram
		for end := time.Now().Add(d); time.Now().Before(end); c.sleep(ctx, 20*time.Millisecond) {
			began := time.Now()
			c.check(pages[0].exchange([]byte(`{"id":1,"call":{"method":"doc.Edit","key":"0"}}`), 1, `"reply"`))
			h.Add(time.Since(began))
		}
		return millis(h.Quantile(0.99))
	}
	table.Add("a user's p99 alone, ms", p99(15*window))

	abusing, end := context.WithCancel(ctx)
	var hostile sync.WaitGroup
	hostile.Go(func() { abuse(abusing, n.publicURL, tokens[1]) })
	table.Add("beside a hostile user, ms", p99(60*window))
	end()
	hostile.Wait()

	var top struct{ Users []struct{ Bytes float64 } }
	text, err := exec.CommandContext(ctx, b.daemon, "user", "top", "--addr", n.addr, "-o", "json").Output()
	c.check(err)
	c.check(json.Unmarshal(text, &top))
	table.Add("stored for that user, MiB", top.Users[0].Bytes/(1<<20))
}

// abuse makes the most expensive request of each permission at random, on as many connections as a user may have.
func abuse(ctx context.Context, url, token string) {
	large := strconv.Quote(strings.Repeat("x", 500_000))
	requests := []struct{ method, path, body string }{ // In a path, # stands for a number.
		{"POST", "call/doc.Get?key=own", ""},
		{"POST", "call/doc.Get?key=own&durable=#", ""},
		{"POST", "call/doc.Export?key=own-#", ""},
		{"POST", "call/doc.Export?key=own&durable=#", ""},
		{"POST", "call/doc.Edit?key=own&durable=#&delay=24h", large[:60_000] + `"`},
		{"POST", "call/job.Start?key=#", large},
		{"POST", "call/job.Signal?key=inbox", `{"name":"note","start":{},"value":` + large + `}`},
		{"GET", "entities/doc?index=edits&query=Get", ""},
		{"GET", "entities/doc/own-#/events?presence=1", ""},
	}
	const connections = 32
	client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: connections}, Timeout: 2 * time.Second}
	defer client.CloseIdleConnections()
	turns := time.Tick(time.Second / abuseRate)
	var running sync.WaitGroup
	for range connections {
		running.Go(func() {
			for ; ctx.Err() == nil; <-turns {
				r := requests[benchkit.RandomIndex(len(requests))]
				id := strconv.FormatInt(time.Now().UnixNano(), 10)
				req, _ := http.NewRequestWithContext(ctx, r.method, url+"/v1/"+strings.ReplaceAll(r.path, "#", id), strings.NewReader(r.body))
				req.Header = http.Header{"Authorization": {"Bearer " + token}, "Content-Type": {"application/json"}, "Prefer": {"respond-async"}}
				if !strings.Contains(r.path, "durable") {
					req.Header.Del("Prefer")
					req.Header.Set("Idempotency-Key", id)
				}
				if resp, err := client.Do(req); err == nil { // Most requests are refused.
					_, _ = io.Copy(io.Discard, resp.Body)
					_ = resp.Body.Close()
				}
			}
		})
	}
	running.Wait()
}
