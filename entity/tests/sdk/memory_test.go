//go:build process && linux

package sdk

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/tests/fixture"
)

const blobBytes = 200 << 10

// Each node stays near its memory limit while it writes and reloads many times that much, while another
// replica is down, and while that one catches up.
func TestSDKStatesBeyondMemoryLimit(t *testing.T) {
	limit := testkit.Size(64<<20, 256<<20)
	blobs := testkit.Size(96<<20, 2<<30) / blobBytes
	c := startBlobs(t, limit)

	c.callAll("Fill", blobs, 0)
	c.checkPeaks("writing")
	c.callAll("Touch", blobs, blobBytes)
	c.checkPeaks("reloading")

	last := c.Node(2)
	last.Kill()
	c.callAll("Fill", blobs/4, blobBytes)
	c.checkPeaks("writing without a replica")

	last.Start()
	c.awaitHealthyStore()
	c.checkPeaks("catching up")
}

// blobLoad is three nodes with the built-in store and the app testdata/blobs.
type blobLoad struct {
	*fixture.Cluster
	limit int             // of each node's memory, in bytes
	peaks [3]atomic.Int64 // of anonymous memory since the last checkPeaks, in bytes
}

func startBlobs(t *testing.T, limit int) *blobLoad {
	c := &blobLoad{limit: limit, Cluster: fixture.StartCluster(t, 3, fixture.Config{
		HTTP:  true,
		Store: fixture.Builtin,
		Flags: []string{"--memory-limit", fmt.Sprint(limit), "--profile", "lan"},
		App:   entityfixture.SDKs[0].Command(t, "blobs/blobs"),
	})}
	for i, n := range c.Nodes() {
		n.Follow(func(p *fixture.Process) { go recordPeak(p, &c.peaks[i]) })
	}
	return c
}

func (c *blobLoad) awaitHealthyStore() {
	c.T.Helper()
	cl := c.Node(0).Client()
	var last string
	testkit.EventuallyWithReason(c.T, testkit.Size(testkit.Timeout, 5*testkit.Timeout), func() bool {
		status, err := admin.StoreStatus.Call(c.T.Context(), cl, nil)
		last = fmt.Sprint(status, err)
		return err == nil && status.Tolerates == 1
	}, func() string { return "the store does not have three healthy voters: " + last })
}

// recordPeak raises peak to the anonymous memory of a process, until that exits. The kernel records only the peak
// of all resident memory, which includes the store's mapped file.
func recordPeak(p *fixture.Process, peak *atomic.Int64) {
	tick := time.NewTicker(10 * time.Millisecond)
	defer tick.Stop()
	for {
		select {
		case <-p.Done:
			return
		case <-tick.C:
		}
		status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.PID()))
		_, rest, _ := strings.Cut(string(status), "RssAnon:")
		var kib int64
		if _, err := fmt.Sscan(rest, &kib); err == nil && kib<<10 > peak.Load() {
			peak.Store(kib << 10)
		}
	}
}

func (c *blobLoad) checkPeaks(phase string) {
	c.T.Helper()
	for i, p := range c.Live() {
		testkit.Eventually(c.T, testkit.Timeout, "a sample of the memory", func() bool { return c.peaks[i].Load() > 0 })
		peak := c.peaks[i].Swap(0)
		c.T.Logf("%s: %s had %d MiB of anonymous memory", phase, p.Name, peak>>20)
		if peak > int64(c.limit)*5/4 {
			c.T.Errorf("%s: %s had more than 1.25 times its limit of %d MiB", phase, p.Name, c.limit>>20)
		}
	}
}

// callAll calls a method of the first count blobs. It ends the test unless all calls succeed with the reply want.
func (c *blobLoad) callAll(method string, count, want int) {
	c.T.Helper()
	const callers = 32
	var next atomic.Int64
	var failed atomic.Bool
	var wg sync.WaitGroup
	for caller := range callers {
		web := c.Node(caller % len(c.Live())).URL
		wg.Go(func() {
			for key := next.Add(1); key <= int64(count) && !failed.Load(); key = next.Add(1) {
				url := fmt.Sprintf("%s/v1/call/blob.%s?key=%d&timeout=%v", web, method, key, testkit.Timeout)
				if reply, err := postBlob(url); err != nil || reply != fmt.Sprint(want) {
					c.T.Errorf("%s of blob %d: %s, %v; want %d", method, key, reply, err, want)
					failed.Store(true)
				}
			}
		})
	}
	wg.Wait()
	if failed.Load() {
		c.T.FailNow()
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
	entityfixture.ForEachSDK(t, func(t *testing.T, s entityfixture.SDK) {
		n := startSDKNode(t, "memory", s.Command(t, "blobs/blobs"), "--memory-limit", "64MiB")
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
