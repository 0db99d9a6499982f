//go:build process && unix

package proctest

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

const tallyNodes, tallyCallers, tallyKeys = 5, 8, 200

// tallyCluster runs testdata/tally.py on the built-in store, under a load that retries nothing.
//
// Invariant: each key has one caller, which therefore knows its count.
type tallyCluster struct {
	cluster
	dir   string
	addrs []string // of the nodes, and then of their HTTP APIs

	entries  [tallyNodes]sync.RWMutex // locked while a node is out of the load balancer
	upgraded sync.Map                 // the names of the nodes with version 2
	newOwner [tallyKeys]atomic.Bool   // such a node has answered the key's latest call
	rounds   [tallyCallers]atomic.Int64
	relayed  atomic.Int64
}

// startTallies starts all nodes with version 1.
func startTallies(t *testing.T) *tallyCluster {
	c := &tallyCluster{cluster: cluster{t: t}, dir: t.TempDir(), addrs: freeAddrs(t, 2*tallyNodes)}
	c.members = append(c.members, c.run(0, "1", "--bootstrap"))
	for i := 1; i < tallyNodes; i++ {
		c.members = append(c.members, c.run(i, "1", "--join", c.addrs[0]))
	}
	c.waitAppsHealthy()
	c.waitConverged(tallyNodes)
	mustExecute(t, daemon, "store", "init", "--addr", c.addrs[0])
	c.awaitReady()
	return c
}

func (c *tallyCluster) run(i int, version string, flags ...string) *process {
	name := fmt.Sprint("node-", i+1)
	return start(c.t, name, c.addrs[i], append(flags, "--profile", "lan", "--http", c.addrs[tallyNodes+i], "--app-version", version,
		"--store", "builtin", "--data-dir", filepath.Join(c.dir, name),
		"--", "env", "VERSION="+version, "PYTHONPATH=../../../sdk/python", "python3", "-B", "testdata/tally.py")...)
}

func (c *tallyCluster) awaitReady() {
	c.waitAppsHealthy()
	c.waitConverged(tallyNodes)
	cli := &boxCluster{t: c.t}
	for _, p := range c.members {
		cli.await(p, "health --ready", 0)
	}
	cli.await(c.members[0], "store status", 0, "3 of 3 are healthy")
}

// upgrade restarts a node with version 2 under load.
func (c *tallyCluster) upgrade(i int) {
	c.entries[i].Lock()
	defer c.entries[i].Unlock()
	c.restartAsVersion2(i)
	c.awaitRound()
}

func (c *tallyCluster) restartAsVersion2(i int) {
	p := c.members[i]
	sendSignal(c.t, p.cmd.Process.Pid, syscall.SIGTERM)
	if status := p.waitExit(c.t); status != 0 {
		c.t.Fatalf("%s exited with status %d", p.name, status)
	}
	c.upgraded.Store(p.name, true)
	c.members[i] = c.run(i, "2", "--join", c.addrs[(i+1)%tallyNodes])
	c.awaitReady()
}

type tally struct{ Count, Version int }

// load calls the methods in turn on every key, until stop.
func (c *tallyCluster) load(methods ...string) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var callers sync.WaitGroup
	var calls atomic.Int64
	for caller := range tallyCallers {
		callers.Go(func() {
			written := map[int]tally{}
			for round := 0; ctx.Err() == nil && !c.t.Failed(); round = int(c.rounds[caller].Add(1)) {
				for key := caller; key < tallyKeys; key += tallyCallers {
					method, want := methods[(round+key)%len(methods)], written[key]
					got, err := c.call(int(calls.Add(1)), method, key)
					if method != "Get" {
						want.Count, written[key] = want.Count+1, got
					}
					if err != nil || got.Count != want.Count || got.Version < want.Version {
						c.t.Errorf("%s of key %d: %+v, %v; want %+v or a newer version", method, key, got, err, want)
						return
					}
					time.Sleep(10 * time.Millisecond) // limits the rate
				}
			}
		})
	}
	return func() {
		cancel()
		callers.Wait()
		c.t.Logf("%d calls, of which %d were relayed", calls.Load(), c.relayed.Load())
	}
}

func (c *tallyCluster) call(entry int, method string, key int) (got tally, _ error) {
	for entry %= tallyNodes; !c.entries[entry].TryRLock(); {
		entry = (entry + 1) % tallyNodes
	}
	defer c.entries[entry].RUnlock()
	url, request := fmt.Sprintf("http://%s/v1/call/tally.%s?key=%d", c.addrs[tallyNodes+entry], method, key), ""
	if method == "AddTo" {
		url, request = url+"-sender", fmt.Sprintf(`{"to": "%d"}`, key)
	}
	resp, err := postJSON(url, request)
	text, ok := strings.CutPrefix(responseText(resp, err), "200 ")
	if !ok || json.Unmarshal([]byte(text), &got) != nil {
		return got, fmt.Errorf("node-%d answered %s", entry+1, text)
	}
	_, isNew := c.upgraded.Load(resp.Header.Get("Mesh-Node"))
	if c.newOwner[key].Store(isNew); !isNew && got.Version == 2 {
		c.relayed.Add(1)
	}
	return got, nil
}

// awaitRound waits until every key has had another call.
func (c *tallyCluster) awaitRound() {
	var want [tallyCallers]int64
	for i := range want {
		want[i] = c.rounds[i].Load() + 2
	}
	for i := range want {
		testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool { return c.rounds[i].Load() >= want[i] || c.t.Failed() }, func() string { return "the load has stalled" })
	}
	if c.t.Failed() {
		c.t.FailNow()
	}
}

// Transactions on upgraded nodes migrate participants that old nodes own.
func TestUpgradeKeepsServingInASchemaChange(t *testing.T) {
	c := startTallies(t)
	defer c.load("Add", "Get", "AddTo")()
	c.awaitRound()
	for i := range tallyNodes {
		c.upgrade(i)
	}
	if c.relayed.Load() == 0 {
		t.Error("no call has met a newer schema")
	}
}

func TestUpgradeKeepsKeysOnTheNewVersionInARollout(t *testing.T) {
	c := startTallies(t)
	defer c.load("Add", "Get")()
	var moved [tallyKeys]bool
	setRollout := func(percent int) {
		mustExecute(t, daemon, "rollout", "set", "2", "--percent", fmt.Sprint(percent), "--migrate", "--addr", c.addrs[0])
	}
	wantShare := func(percent int, tolerance float64) {
		c.awaitRound()
		share := 0.0
		for key, before := range moved {
			if moved[key] = c.newOwner[key].Load(); moved[key] {
				share += 100.0 / tallyKeys
			} else if before {
				t.Errorf("at %d %%, key %d has returned to the old version", percent, key)
			}
		}
		if t.Logf("at %d %%, version 2 has %.1f %% of the keys", percent, share); math.Abs(share-float64(percent)) > tolerance {
			t.FailNow()
		}
	}
	setRollout(0)
	c.upgrade(0)
	wantShare(0, 0)
	for i, percent := range []int{10, 50} {
		setRollout(percent)
		wantShare(percent, 7)
		c.upgrade(i + 1)
		wantShare(percent, 7)
	}
	setRollout(100)
	wantShare(100, 0)
	c.upgrade(3)
	c.upgrade(4)
}
