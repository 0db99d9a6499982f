//go:build process

package proctest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/linearize"
	"github.com/meshnode/meshnode/internal/checks/pgtest"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// faultCluster is a storeCluster whose members have network namespaces. The database and the
// callers share the test's namespace.
type faultCluster struct {
	*storeCluster
	net *virtualNetwork
	ip  string // of the test's namespace
	rng *rand.Rand
}

func startFaultCluster(t *testing.T) *faultCluster {
	t.Helper()
	seed := envUint("FAULT_SEED", rand.Uint64N(1_000_000)+1)
	t.Logf("FAULT_SEED=%d", seed)
	c := &faultCluster{storeCluster: &storeCluster{t: t}, net: newVirtualNetwork(t), rng: rand.New(rand.NewPCG(seed, 0))}
	c.ip = c.net.attach()
	hba := filepath.Join(os.TempDir(), c.net.prefix+"hba.conf") // the server's user cannot read t.TempDir
	if err := os.WriteFile(hba, []byte("host all all all scram-sha-256\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.Remove(hba) })
	c.db = pgtest.Start(t, "listen_addresses = '*'", "hba_file = '"+hba+"'")
	c.url = strings.Replace(c.db.URL(), "127.0.0.1", c.ip, 1)
	for i := range entityNodes {
		c.hosts = append(c.hosts, c.net.host())
		c.addrs = append(c.addrs, c.hosts[i].ip+":7101")
	}
	c.start(c.ip + ":7101")
	return c
}

// fault injects a fault that concerns member i, and returns the function that repairs it.
type fault struct {
	name   string
	inject func(i int) (repair func())
}

func (c *faultCluster) faults() []fault {
	return []fault{
		{"kill", func(i int) func() { c.signal(i, syscall.SIGKILL); return func() { c.restart(i) } }},
		{"leave", func(i int) func() { c.signal(i, syscall.SIGTERM); return func() { c.restart(i) } }},
		{"freeze", func(i int) func() { c.signal(i, syscall.SIGSTOP); return func() { c.signal(i, syscall.SIGCONT) } }},
		// The member's client still reaches it, so two nodes serve the same keys.
		{"partition", func(i int) func() {
			return c.drop(i, "INPUT ! -s "+c.ip, "OUTPUT ! -d "+c.ip, "INPUT -p udp", "OUTPUT -p udp")
		}},
		{"one-way cut", func(i int) func() { return c.drop(i, "INPUT -s "+c.hosts[(i+1)%len(c.hosts)].ip) }},
		{"database cut", func(i int) func() { return c.drop(i, "OUTPUT -p tcp --dport "+strconv.Itoa(c.db.Port)) }},
		// Commits succeed, but the member does not learn it.
		{"database replies cut", func(i int) func() { return c.drop(i, "INPUT -p tcp --sport "+strconv.Itoa(c.db.Port)) }},
		{"database restart", func(int) func() {
			if c.rng.IntN(2) == 0 {
				c.db.Kill()
			} else {
				c.db.Stop()
			}
			c.db.Start()
			return func() {}
		}},
	}
}

// restart waits until member i exits, and starts it again. A leave may time out while other members
// are frozen or cut off.
func (c *faultCluster) restart(i int) {
	p := c.members[i]
	switch status := p.waitExit(c.t); {
	case status == 1 && strings.Contains(p.log.String(), "by its drain timeout"):
		c.t.Logf("the leave of %s timed out", p.name)
	case status > 0:
		c.t.Errorf("%s exited with status %d", p.name, status)
	}
	c.startMember(i)
}

func (c *faultCluster) signal(i int, s syscall.Signal) {
	if err := c.members[i].cmd.Process.Signal(s); err != nil {
		c.t.Fatalf("%s: %v", c.members[i].name, err)
	}
}

// drop drops the packets of member i that match the iptables rules, until repair is called.
func (c *faultCluster) drop(i int, rules ...string) (repair func()) {
	apply := func(action string) {
		for _, rule := range rules {
			c.net.run("ip", strings.Fields(fmt.Sprintf("netns exec %s iptables -w %s %s -j DROP", c.hosts[i].ns, action, rule))...)
		}
	}
	apply("-A")
	return func() { apply("-D") }
}

// injectFaults runs rounds of one to three overlapping faults on different members. It continues
// for at least d, and until each kind of fault has occurred. It returns the number of each.
func (c *faultCluster) injectFaults(d time.Duration) map[string]int {
	faults, counts := c.faults(), map[string]int{}
	var order []int
	for end := time.Now().Add(d); time.Now().Before(end) || len(counts) < len(faults); {
		var repairs []func()
		count := 1 + c.rng.IntN(3)
		if len(counts) < len(faults) { // keeps a short run short
			count = 3
		}
		for _, i := range c.rng.Perm(len(c.members))[:count] {
			if len(order) == 0 {
				order = c.rng.Perm(len(faults))
			}
			f := faults[order[0]]
			order = order[1:]
			counts[f.name]++
			repairs = append(repairs, f.inject(i))
			c.wait(300 * time.Millisecond)
		}
		c.wait(min(d/4, 6*time.Second))
		for _, repair := range repairs {
			repair()
			c.wait(300 * time.Millisecond)
		}
		c.wait(min(d/8, 3*time.Second))
	}
	return counts
}

// wait lets the load run for a random time below limit.
func (c *faultCluster) wait(limit time.Duration) {
	<-time.After(time.Duration(c.rng.Int64N(int64(limit))))
}

// finalLogs waits until all timers and messages are delivered, and returns a consistent copy of the
// logs. A call with an unknown outcome may still commit while it reads them, so it then starts over.
func (c *faultCluster) finalLogs(keys int) (logs map[string][]uint64) {
	const versions = "SELECT sum(version) FROM meshnode.entities"
	var why string
	eventually(c.t, 2*time.Minute, func() bool {
		c.restartExited()
		before := c.db.Query(versions)
		if pending := c.messages(store.Pending); pending > 0 {
			why = fmt.Sprintf("%d timers and messages are pending", pending)
			<-time.After(100 * time.Millisecond)
			return false
		}
		logs = map[string][]uint64{}
		for i := range keys {
			state, err := readLog.Call(c.t.Context(), c.n, nil, rpc.Key(logKey(i)))
			if err != nil {
				why = err.Error()
				return false
			}
			logs[logKey(i)] = state.IDs
		}
		why = "the logs keep changing"
		return c.db.Query(versions) == before
	}, func() string { return why })
	return logs
}

// Members and the database crash, stall, leave and lose packets, several at a time. Calls stay
// linearizable, and each acknowledged append, timer and message is applied once.
func TestStoreFaults(t *testing.T) {
	t.Parallel()
	if !inPrivateNetwork(t) {
		return
	}
	c, load := startFaultCluster(t), &logLoad{began: time.Now()}
	ctx, cancel := context.WithCancel(t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer cancel()
	callers.Go(func() { load.run(ctx, c.n) })
	for _, addr := range c.addrs {
		callers.Go(func() { load.runThrough(ctx, addr) })
	}
	eventually(t, time.Minute, func() bool { return load.ids.Load() > 300 }, func() string { return "the load does not start" })
	counts := c.injectFaults(time.Duration(envUint("FAULT_SECONDS", 60)) * time.Second)
	t.Logf("faults in %.0f s: %v", time.Since(load.began).Seconds(), counts)
	cancel()
	callers.Wait()
	stopped := time.Now()
	logs := c.finalLogs(load.keys())
	t.Logf("the backlog was delivered in %.1f s", time.Since(stopped).Seconds())

	outcomes := map[linearize.Outcome]int{}
	for _, op := range load.history.Ops() {
		outcomes[op.Outcome]++
	}
	timers, messages := load.addChildren(logs)
	report := linearize.Check(load.history.Ops(), logs, time.Minute)
	t.Logf("%d calls acknowledged, %d rejected, %d unknown; %d durable calls, %d timers, %d messages: %d lost, %d doubled, %d violations",
		outcomes[linearize.Acked], outcomes[linearize.Rejected], outcomes[linearize.Unknown], outcomes[linearize.Accepted],
		timers, messages, len(report.Lost), len(report.Doubled), len(report.Violations))
	if err := report.Err(); err != nil {
		t.Error(err)
	}
	if dead := c.messages(store.Dead); dead > 0 {
		t.Errorf("%d dead letters: %s", dead, c.db.Query("SELECT encode(error, 'escape') FROM meshnode.messages WHERE status = 3"))
	}
	if min(outcomes[linearize.Acked]/10, timers, messages) < 10 {
		t.Error("too few calls succeeded to show anything")
	}
}
