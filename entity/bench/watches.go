//go:build unix

package main

import (
	"context"
	"fmt"
	"io"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const editInterval = 200 * time.Millisecond

// watchRound is one node with the built-in store, whose kind has an Authorize.
type watchRound struct {
	*storeCluster
	node   userNode
	daemon string
	tokens []string
	writer *page
	window time.Duration
	record func(string, float64)
}

func watchesCommand() *cobra.Command {
	var binary string
	cmd := benchkit.Comparison{
		Name:        "watches",
		Summary:     "Users' watches: versus events, their latency, and their cost when idle; needs npm",
		Rounds:      3,
		Window:      5 * time.Second,
		QuickWindow: time.Second,
		NoProfile:   true,
		Run: withCluster(func(ctx context.Context, c *storeCluster, o benchkit.Options, out io.Writer) {
			c.makeDir()
			b := c.buildMeshnode(ctx, binary)
			var table benchkit.RangeTable
			r := &watchRound{storeCluster: c, daemon: b.daemon, tokens: c.issueTokens(roomSize + 1), window: o.Window, record: table.Add}
			for range o.Rounds {
				r.run(ctx, b)
			}
			c.check(table.Write(out))
		}),
	}.Command()
	addBinaryFlag(cmd, &binary)
	return cmd
}

func (r *watchRound) run(ctx context.Context, b build) {
	dir, stop := r.newCluster()
	defer stop()
	r.node = r.startForUsers(ctx, b, "--bootstrap", "--store", "builtin", "--store-replicas", "1", "--data-dir", dir,
		"--", "node", filepath.Join(b.apps, "watches.mjs"))
	r.writer = &r.openPages(ctx, r.node.publicURL, r.tokens[roomSize:])[0]

	eventsCPU := r.fanOut(ctx, "200 subscribers of 20 KB", 200, 20_000, "Say", `{"id":1,"subscribe":{"kind":"room","key":"all"}}`)
	watchCPU := r.fanOut(ctx, "200 viewers of 20 KB", 200, 20_000, "Edit", watchRow(1, "all"))
	r.record("CPU of viewers / subscribers (target: 2)", watchCPU/eventsCPU)
	r.fanOut(ctx, "1,000 viewers of 1 KB", 1000, 1000, "Edit", watchRow(1, "all"))
	r.measureRows(ctx)
	r.measurePages(ctx)
}

func watchRow(id int, key string) string {
	return fmt.Sprintf(`{"id":%d,"watch":{"method":"room.Get","key":%q}}`+"\n", id, key)
}

func editLine(id int, method, key, request string) []byte {
	return fmt.Appendf(nil, `{"id":%d,"call":{"method":"room.%s","key":%q,"request":%s}}`+"\n", id, method, key, request)
}

// cpuDuring returns the percentage of a core that the node and its app use while f runs.
func (r *watchRound) cpuDuring(f func()) float64 {
	began := time.Now()
	before := cpuTimes([]int{r.node.pid})
	f()
	after := cpuTimes([]int{r.node.pid})
	return 100 * float64(after.nodes+after.apps-before.nodes-before.apps) / float64(time.Since(began))
}

func (r *watchRound) queryRuns(ctx context.Context) (runs float64) {
	_, err := fmt.Sscan(r.output(exec.CommandContext(ctx, r.daemon, "call", "room.Add", "--key", "runs", "--addr", r.node.addr)), &runs)
	r.check(err)
	return runs
}

// fanOut times each edit from before its call until each user has it, and returns the CPU.
func (r *watchRound) fanOut(ctx context.Context, name string, users, bytes int, method, open string) float64 {
	ctx, closePages := context.WithCancel(ctx)
	defer closePages()
	pages := r.openPages(ctx, r.node.publicURL, r.tokens[:users])
	r.eachPage(pages, func(_ int, p *page) error { return p.exchange([]byte(open), 1, `"id":1`) })
	r.sleep(ctx, time.Second)

	var latencies benchkit.Histogram
	var mu sync.Mutex
	edits := int(r.window / editInterval)
	runs := r.queryRuns(ctx)
	cpu := r.cpuDuring(func() {
		for range edits {
			began := time.Now()
			var all sync.WaitGroup
			for i := range pages {
				all.Go(func() {
					<-pages[i].lines
					mu.Lock()
					defer mu.Unlock()
					latencies.Add(time.Since(began))
				})
			}
			request := fmt.Sprintf(`{"edit":"%d%s"}`, began.UnixNano(), strings.Repeat("x", bytes))
			r.check(r.writer.exchange(editLine(1, method, "all", request), 1, `"reply"`))
			all.Wait()
			r.sleep(ctx, editInterval-time.Since(began))
		}
	})
	r.record(name+": CPU, %", cpu)
	r.record(name+": p99, ms", benchkit.Micros(latencies.Quantile(0.99))/1000)
	r.record(name+": runs of the query per edit", (r.queryRuns(ctx)-runs)/float64(edits))
	return cpu
}

// measureRows gives each of 1,000 users a list of ten entities, and then has ten users watch them all.
func (r *watchRound) measureRows(ctx context.Context) {
	ctx, closePages := context.WithCancel(ctx)
	defer closePages()
	pages := r.openPages(ctx, r.node.publicURL, r.tokens[:roomSize])
	r.eachPage(pages, func(user int, p *page) error {
		var lines []byte
		for i := range 10 {
			lines = append(lines, editLine(i+1, "Edit", fmt.Sprint(i, "/", user), fmt.Sprintf(`{"list":"user-%d"}`, user))...)
		}
		return p.exchange(lines, 10, `"reply"`)
	})
	r.eachPage(pages[10:], func(_ int, p *page) error { return p.conn.CloseNow() })
	r.recordIdle(ctx, "no watches")
	for i := range 10 {
		var lines []byte
		for row := range roomSize {
			lines = append(lines, watchRow(row+1, fmt.Sprint(i, "/", row))...)
		}
		began := time.Now()
		r.check(pages[i].exchange(lines, roomSize, `"result"`))
		r.record("loading 1,000 rows, ms (target: 2,000)", benchkit.Micros(time.Since(began))/1000)
	}
	r.recordIdle(ctx, "10,000 watches (target: 5)")
}

func (r *watchRound) measurePages(ctx context.Context) {
	ctx, closePages := context.WithCancel(ctx)
	defer closePages()
	pages := r.openPages(ctx, r.node.publicURL, r.tokens[:roomSize])
	r.eachPage(pages, func(user int, p *page) error {
		const line = `{"id":1,"watch":{"method":"room.FindStates","request":{"index":"list","equals":"user-%d","query":"Get"}}}`
		return p.exchange(fmt.Appendf(nil, line, user), 1, `"9/`)
	})
	r.recordIdle(ctx, "1,000 pages of 10 matches")
	for user := range 20 {
		began := time.Now()
		r.check(r.writer.exchange(editLine(1, "Edit", fmt.Sprint("new/", user), fmt.Sprintf(`{"list":"user-%d"}`, user)), 1, `"reply"`))
		r.check(pages[user].exchange(nil, 1, `"new/`))
		r.record("a new match shows, ms (target: 250)", benchkit.Micros(time.Since(began))/1000)
	}
}

func (r *watchRound) recordIdle(ctx context.Context, name string) {
	r.sleep(ctx, time.Second)
	r.record("idle CPU, %: "+name, r.cpuDuring(func() { r.sleep(ctx, r.window) }))
}
