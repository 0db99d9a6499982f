//go:build process && linux

package upgrade

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

const tallyNodes, tallyCallers, tallyKeys = 5, 8, 200

// tallyLoad runs testdata/tally.py on the built-in store, under a load that retries nothing.
//
// Invariant: each key has one caller, which therefore knows its count.
type tallyLoad struct {
	*fixture.Cluster

	entries  [tallyNodes]sync.RWMutex // locked while a node is out of the load balancer
	upgraded sync.Map                 // the names of the nodes with version 2
	newOwner [tallyKeys]atomic.Bool   // such a node has answered the key's latest call
	rounds   [tallyCallers]atomic.Int64
	relayed  atomic.Int64
}

// startTallies starts all nodes with version 1.
func startTallies(t *testing.T) *tallyLoad {
	return &tallyLoad{Cluster: startVersioned(t, tallyNodes, fixture.Builtin, "tally.py")}
}

// upgrade restarts a node with version 2 under load.
func (c *tallyLoad) upgrade(i int) {
	c.entries[i].Lock()
	defer c.entries[i].Unlock()
	c.restartAsVersion2(i)
	c.awaitRound()
}

func (c *tallyLoad) restartAsVersion2(i int) {
	p := c.Node(i)
	p.Terminate()
	c.upgraded.Store(p.Name, true)
	startVersion2(c.Cluster, p)
}

type tally struct{ Count, Version int }

// load calls the methods in turn on every key, until stop.
func (c *tallyLoad) load(methods ...string) (stop func()) {
	ctx, cancel := context.WithCancel(c.T.Context())
	var callers sync.WaitGroup
	var calls atomic.Int64
	for caller := range tallyCallers {
		callers.Go(func() {
			written := map[int]tally{}
			for round := 0; ctx.Err() == nil && !c.T.Failed(); round = int(c.rounds[caller].Add(1)) {
				for key := caller; key < tallyKeys; key += tallyCallers {
					method, want := methods[(round+key)%len(methods)], written[key]
					got, err := c.call(int(calls.Add(1)), method, key)
					if method != "Get" {
						want.Count, written[key] = want.Count+1, got
					}
					if err != nil || got.Count != want.Count || got.Version < want.Version {
						c.T.Errorf("%s of key %d: %+v, %v; want %+v or a newer version", method, key, got, err, want)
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
		c.T.Logf("%d calls, of which %d were relayed", calls.Load(), c.relayed.Load())
	}
}

func (c *tallyLoad) call(entry int, method string, key int) (got tally, _ error) {
	for entry %= tallyNodes; !c.entries[entry].TryRLock(); {
		entry = (entry + 1) % tallyNodes
	}
	defer c.entries[entry].RUnlock()
	url, request := fmt.Sprintf("%s/v1/call/tally.%s?key=%d", c.Node(entry).URL, method, key), ""
	if method == "AddTo" {
		url, request = url+"-sender", fmt.Sprintf(`{"to": "%d"}`, key)
	}
	resp, err := fixture.PostJSON(url, request)
	text, ok := strings.CutPrefix(fixture.ResponseText(resp, err), "200 ")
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
func (c *tallyLoad) awaitRound() {
	var want [tallyCallers]int64
	for i := range want {
		want[i] = c.rounds[i].Load() + 2
	}
	for i := range want {
		testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool { return c.rounds[i].Load() >= want[i] || c.T.Failed() }, func() string { return "the load has stalled" })
	}
	if c.T.Failed() {
		c.T.FailNow()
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
