//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/meshnode/meshnode/entity/queue"
	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

const (
	overloadNodes = 3
	overloadKeys  = 5000
)

// work is the request of the method busy.Work. apps/overload/main.go describes it.
type work struct {
	Shape  string `json:"shape"`
	MS     int    `json:"ms"`
	Slots  int    `json:"slots"` // of each node's pool
	Logged bool   `json:"logged"`
}

func (w work) duration() time.Duration { return time.Duration(w.MS) * time.Millisecond }

func jsonOf(v any) string {
	text, _ := json.Marshal(v) // the requests are plain structs
	return string(text)
}

// overloadCluster is three nodes with default settings and the apps of one language.
type overloadCluster struct {
	*storeCluster
	language string
	gateways []*gatewayClient
	log      string // the file to which the apps report their starts and runs
	seed     uint64

	unready atomic.Int64 // failed probes of /readyz
}

// startOverloadCluster returns once the cluster serves calls.
func (c *storeCluster) startOverloadCluster(ctx context.Context, b build, language, concurrency string, seed uint64) *overloadCluster {
	c.makeDir()
	o := &overloadCluster{storeCluster: c, language: language, log: filepath.Join(c.dir, "apps.log"), seed: seed}
	urls := c.freeURLs(2 * overloadNodes)
	meshURLs := urls[:overloadNodes]
	httpURLs := urls[overloadNodes:]
	for i, url := range httpURLs {
		name := fmt.Sprint("node-", i+1)
		command := nodeCommand(b, language, []string{
			"--name", name,
			"--bind", hostOf(meshURLs[i]),
			"--join", hostOf(meshURLs[0]),
			"--http", hostOf(url),
			"--data-dir", filepath.Join(c.dir, name),
		})
		c.startServer([]string{"BENCH_LOG=" + o.log, "BENCH_CONCURRENCY=" + concurrency, "PYTHONPATH=" + b.apps}, command[0], command[1:]...)
		gateway := &gatewayClient{url: url}
		c.Cleanup(gateway.closeIdle)
		o.gateways = append(o.gateways, gateway)
	}
	c.awaitReady(ctx, httpURLs)
	c.initStore(ctx, b, meshURLs[0])
	for key := range 30 { // every gateway reaches every owner
		c.awaitPost(ctx, httpURLs[key%overloadNodes], callPath("busy.Count", key), "")
		c.awaitPost(ctx, httpURLs[key%overloadNodes], callPath("other.Add", key), "")
	}
	c.awaitReady(ctx, httpURLs)
	return o
}

// goAppOf returns the path of the program that apps/overload/main.go compiles to.
func goAppOf(b build) string { return filepath.Join(b.apps, "overload", "app") }

func nodeCommand(b build, language string, flags []string) []string {
	if language == "go" {
		return append([]string{goAppOf(b)}, flags...)
	}
	dir := filepath.Join(b.apps, "overload")
	apps := map[string][]string{
		"typescript": {"node", filepath.Join(dir, "sdk.mjs")},
		"python":     {"python3", filepath.Join(dir, "sdk.py")},
		"http":       {"node", filepath.Join(dir, "http.mjs")},
	}
	command := append([]string{b.daemon, "run"}, flags...)
	command = append(command, "--store", "builtin", "--bootstrap-expect", strconv.Itoa(overloadNodes), "--log-level", "error", "--")
	return append(command, apps[language]...)
}

// startProbes probes each node as Kubernetes does: on a new connection, with a timeout of a second.
func (o *overloadCluster) startProbes(ctx context.Context) {
	const interval = 250 * time.Millisecond
	client := &http.Client{Timeout: time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	ctx, cancel := context.WithCancel(ctx)
	var probes sync.WaitGroup
	o.Cleanup(probes.Wait)
	o.Cleanup(cancel)
	for _, gateway := range o.gateways {
		probes.Go(func() {
			for benchkit.Wait(ctx, interval) == nil {
				resp, err := client.Get(gateway.url + "/readyz")
				if err == nil {
					_ = resp.Body.Close()
				}
				if err != nil || resp.StatusCode != http.StatusOK {
					o.unready.Add(1)
				}
			}
		})
	}
}

// load returns an open loop of calls to random keys.
func (o *overloadCluster) load(method, body string) poissonLoad {
	return poissonLoad{gateways: o.gateways, method: method, body: body, keys: overloadKeys, seed: o.seed}
}

// call makes a call that must succeed, and returns its reply. It is safe for concurrent use.
func (o *overloadCluster) call(key int, path, body string) (string, error) {
	r, err := o.gateways[key%overloadNodes].post(path, body)
	if err == nil && r.status/100 != 2 {
		err = fmt.Errorf("POST %s: %d: %s", path, r.status, r.body)
	}
	return r.body, err
}

// forKeys calls f with the numbers below keys, from a few goroutines.
func (o *overloadCluster) forKeys(keys int, f func(key int) error) {
	var g errgroup.Group
	g.SetLimit(counterConnections)
	for key := range keys {
		g.Go(func() error { return f(key) })
	}
	o.check(g.Wait())
}

// logged returns the number of lines in the apps' log that start with word.
func (o *overloadCluster) logged(word string) int {
	text, err := os.ReadFile(o.log)
	o.check(err)
	return strings.Count("\n"+string(text), "\n"+word)
}

// restarts returns how many new process ids the apps have reported since the cluster started.
func (o *overloadCluster) restarts() int { return o.logged("start") - overloadNodes }

// countedRestarts returns the sum of the nodes' own counters.
func (o *overloadCluster) countedRestarts(ctx context.Context) (sum int) {
	for _, gateway := range o.gateways {
		var text bytes.Buffer
		o.check(download(ctx, gateway.url+"/metrics", &text))
		for line := range strings.Lines(text.String()) {
			if strings.HasPrefix(line, "meshnode_app_restarts_total") {
				fields := strings.Fields(line)
				n, err := strconv.Atoi(fields[len(fields)-1])
				o.check(err)
				sum += n
			}
		}
	}
	return sum
}

// awaitEmptyQueue waits until no message or timer is pending, or until limit. It returns the last status.
func (o *overloadCluster) awaitEmptyQueue(ctx context.Context, limit time.Time) (status queue.Status) {
	for {
		var text bytes.Buffer
		err := download(ctx, o.gateways[0].url+"/v1/queue", &text) // an overloaded cluster may not answer
		if err == nil {
			o.check(json.Unmarshal(text.Bytes(), &status))
		}
		isEmpty := err == nil && pendingOf(status) == 0
		if isEmpty {
			return status
		}
		if time.Now().After(limit) {
			o.check(err)
			return status
		}
		o.sleep(ctx, 500*time.Millisecond)
	}
}

func pendingOf(s queue.Status) int { return s.Due + s.Blocked + s.Scheduled }

// checkAppliedOnce fails unless the count of each of the first keys is 1.
func (o *overloadCluster) checkAppliedOnce(keys int) {
	o.forKeys(keys, func(key int) error {
		count, err := o.call(key, callPath("busy.Count", key)+"&timeout=50s", "")
		if err == nil && count != "1" {
			err = fmt.Errorf("%s: the work of key-%d took effect %s times, instead of once", o.language, key, count)
		}
		return err
	})
}

// capacity returns the calls per second that the handlers could complete if nothing else took time. That
// of Go's computing handlers depends on the machine, so a closed loop measures it for the time window.
func (o *overloadCluster) capacity(ctx context.Context, w work, window time.Duration) float64 {
	if !usesCPU(o.language, w) {
		return float64(overloadNodes*max(w.Slots, 1)) / w.duration().Seconds()
	}
	began := time.Now()
	h := o.closedLoop(ctx, 4*runtime.NumCPU(), window, func(context.Context) error {
		key := benchkit.RandomIndex(overloadKeys)
		_, err := o.call(key, callPath("busy.Work", key), jsonOf(w))
		return err
	})
	return summarize(h, began).rate
}

func usesCPU(language string, w work) bool { return language == "go" && w.Shape == "block" }
