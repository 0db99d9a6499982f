//go:build process

package proctest

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const blobBytes = 200 << 10

// Each node stays near its memory limit while it writes and reloads many times that much, while another
// replica is down, and while that one catches up.
func TestSDKStatesBeyondMemoryLimit(t *testing.T) {
	limit := testkit.Size(64<<20, 256<<20)
	blobs := testkit.Size(96<<20, 2<<30) / blobBytes
	c := startBlobCluster(t, limit)

	c.callAll("Fill", blobs, 0)
	c.checkPeaks("writing")
	c.callAll("Touch", blobs, blobBytes)
	c.checkPeaks("reloading")

	last := c.members[2]
	last.kill()
	c.drop(last)
	c.callAll("Fill", blobs/4, blobBytes)
	c.checkPeaks("writing without a replica")

	c.startNode(2)
	c.awaitHealthyStore()
	c.checkPeaks("catching up")
}

// blobCluster is three nodes with the built-in store and the app testdata/blobs.
type blobCluster struct {
	cluster
	limit       int // of each node's memory, in bytes
	addrs, webs []string
	dirs        []string
	peaks       [3]atomic.Int64 // of anonymous memory since the last checkPeaks, in bytes
}

func startBlobCluster(t *testing.T, limit int) *blobCluster {
	c := &blobCluster{cluster: cluster{t: t}, limit: limit, addrs: sdkAddrs(t, 3), webs: sdkAddrs(t, 3)}
	for i := range c.addrs {
		c.dirs = append(c.dirs, t.TempDir())
		c.startNode(i)
	}
	c.waitAppsHealthy()
	c.waitConverged(3)
	mustExecute(t, daemon, "store", "init", "--addr", c.addrs[0])
	c.awaitHealthyStore()
	return c
}

func (c *blobCluster) startNode(i int) {
	args := []string{
		"--memory-limit", fmt.Sprint(c.limit), "--profile", "lan", "--http", c.webs[i],
		"--store", "builtin", "--data-dir", c.dirs[i], "--join", c.addrs[0],
	}
	if i == 0 {
		args = append(args, "--bootstrap")
	}
	args = slices.Concat(args, []string{"--"}, sdks[0].command(c.t, "blobs/blobs"))
	p := start(c.t, fmt.Sprint("node-", i+1), c.addrs[i], args...)
	c.members = append(c.members, p)
	go recordPeak(p, &c.peaks[i])
}

func (c *blobCluster) awaitHealthyStore() {
	c.t.Helper()
	cl := c.client(c.members[0])
	var last string
	testkit.EventuallyWithReason(c.t, testkit.Size(testkit.Timeout, 5*testkit.Timeout), func() bool {
		status, err := admin.StoreStatus.Call(c.t.Context(), cl, nil)
		last = fmt.Sprint(status, err)
		return err == nil && status.Tolerates == 1
	}, func() string { return "the store does not have three healthy voters: " + last })
}

// recordPeak raises peak to the anonymous memory of a process, until that exits. The kernel records only the peak
// of all resident memory, which includes the store's mapped file.
func recordPeak(p *process, peak *atomic.Int64) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-p.done:
			return
		case <-tick.C:
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
		_, rest, _ := strings.Cut(string(status), "RssAnon:")
		var kib int64
		if _, err := fmt.Sscan(rest, &kib); err == nil && kib<<10 > peak.Load() {
			peak.Store(kib << 10)
		}
	}
}

func (c *blobCluster) checkPeaks(phase string) {
	c.t.Helper()
	for i, p := range c.members {
		testkit.Eventually(c.t, testkit.Timeout, "a sample of the memory", func() bool { return c.peaks[i].Load() > 0 })
		peak := c.peaks[i].Swap(0)
		c.t.Logf("%s: %s had %d MiB of anonymous memory", phase, p.name, peak>>20)
		if peak > int64(c.limit)*5/4 {
			c.t.Errorf("%s: %s had more than 1.25 times its limit of %d MiB", phase, p.name, c.limit>>20)
		}
	}
}

// callAll calls a method of the first count blobs. It ends the test unless all calls succeed with the reply want.
func (c *blobCluster) callAll(method string, count, want int) {
	c.t.Helper()
	const callers = 32
	var next atomic.Int64
	var failed atomic.Bool
	var wg sync.WaitGroup
	for caller := range callers {
		web := c.webs[caller%len(c.members)]
		wg.Go(func() {
			for key := next.Add(1); key <= int64(count) && !failed.Load(); key = next.Add(1) {
				url := fmt.Sprintf("http://%s/v1/call/blob.%s?key=%d&timeout=%v", web, method, key, testkit.Timeout)
				if reply, err := postBlob(url); err != nil || reply != fmt.Sprint(want) {
					c.t.Errorf("%s of blob %d: %s, %v; want %d", method, key, reply, err, want)
					failed.Store(true)
				}
			}
		})
	}
	wg.Wait()
	if failed.Load() {
		c.t.FailNow()
	}
}

func postBlob(url string) (reply string, err error) {
	resp, err := http.Post(url, "application/json", strings.NewReader(fmt.Sprint(blobBytes)))
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return strings.TrimSpace(string(body)), err
}

// The clients of both SDKs recognise the error of a node that has no memory left for in-memory entities.
func TestSDKMemoryFull(t *testing.T) {
	forEachSDK(t, func(t *testing.T, s sdk) {
		n := startSDKNode(t, "memory", s.command(t, "blobs/blobs"), "--memory-limit", "64MiB")
		var script []string
		for key := range 7 { // Their share is 24 MiB.
			script = append(script, fmt.Sprintf(`{"method": "blob.Fill", "suffix": %d, "request": 3500000, "want": {"reply": 0}}`, key))
		}
		script = append(script,
			`{"method": "blob.Fill", "request": 3500000, "want": {"error":
				{"status": 429, "code": "ResourceExhausted", "outcome": "answered", "data": {"reason": "MemoryFull"}}}}`,
			`{"method": "blob.Fill", "suffix": 0, "request": 2, "want": {"reply": 3500000}}`,
			`{"method": "blob.Fill", "request": 3500000, "want": {"reply": 0}}`)
		startDriver(t, s).run(t, n.client(), steps(t, "["+strings.Join(script, ",")+"]"))
	})
}
