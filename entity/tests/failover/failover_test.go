//go:build process && linux

package failover

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/internal/checks/pgtest"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fault"
	"github.com/meshnode/meshnode/tests/fixture"
)

// replicated has three members on loopback, whose URL lists a primary and then its synchronous standby.
type replicated struct {
	*entityfixture.Cluster
	primary, standby *pgtest.Server
}

func startReplicated(t *testing.T) *replicated {
	primary := pgtest.Start(t, "synchronous_commit = off") // the store must override it
	standby := primary.Standby()
	url := fmt.Sprintf("postgres://postgres@localhost:%d,localhost:%d/postgres", primary.Port, standby.Port)
	entityfixture.InitPostgres(t, url, "")
	return &replicated{workload.StartEntityWorkers(t, 3, time.Second, fixture.Config{Store: fixture.Store{URL: url}}), primary, standby}
}

// awaitStatus waits until every member can use the store, and the status has warnings or none.
func (c *replicated) awaitStatus(warnings bool) (status *admin.StoreStatusReply) {
	c.T.Helper()
	for _, n := range slices.Repeat(c.Nodes(), 2) { // after the first pass, each has inspected the store
		var err error
		testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
			status, err = admin.StoreStatus.Call(c.T.Context(), c.Local, nil, rpc.Peer(n.Name))
			return err == nil && status.Problem == "" && (len(status.Warnings) > 0) == warnings
		}, func() string {
			return fmt.Sprintf("%s has the status %+v, %v; want warnings: %t", n.Name, status, err, warnings)
		})
	}
	return status
}

// write appends to a log, and returns the stored version.
func (c *replicated) write(key string, id uint64) store.Version {
	c.T.Helper()
	var err error
	var values []store.Value
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool {
		ctx, cancel := context.WithTimeout(c.T.Context(), 2*time.Second)
		defer cancel()
		if _, err = workload.AppendLog.Call(ctx, c.Local, &workload.LogEntry{ID: id}, rpc.Key(key), rpc.IdempotencyKey(fmt.Sprint(id))); err == nil {
			values, err = c.Records.Load(ctx, []store.Read{{Entity: store.EntityID{Kind: "log", Key: key}}})
		}
		return err == nil
	}, func() string { return err.Error() })
	return values[0].Record.Version
}

// checkFailover runs fail under load, and then after, once calls succeed again.
func (c *replicated) checkFailover(fail, after func()) {
	failover := func() {
		began := time.Now()
		fail()
		c.standby.Promote()
		promoted := time.Now()
		for i := range 12 { // these keys have various owners, and follow those of the load in a scan
			c.write(fmt.Sprint("probe-", i), 1)
		}
		c.T.Logf("calls paused for %.1f s, of which %.1f s after the promotion", time.Since(began).Seconds(), time.Since(promoted).Seconds())
		after()
	}
	d := fault.Duration(20 * time.Second)
	logs := workload.StartLogs(c.Cluster, 0)
	logs.RepeatUntilEnough(func() {
		<-time.After(d / 2)
		failover()
		failover = func() {} // a further pass only adds load
		<-time.After(d / 2)
	})
	logs.Check()
	c.awaitStatus(false)
}

func TestFailoverOfKilledPrimary(t *testing.T) {
	c := startReplicated(t)
	c.checkFailover(c.primary.Kill, func() {})
}

// The thawed primary accepts connections, also from a new node, but completes no call.
func TestFailoverOfFrozenPrimary(t *testing.T) {
	c := startReplicated(t)
	var thaw func()
	c.checkFailover(func() { thaw = c.primary.Freeze() }, func() {
		thaw()
		c.standby.Query("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'meshnode'")
		c.Node(0).Kill()
		c.Node(0).Start()
		c.awaitStatus(false)
	})
}

// Canceled waits and a restart make commits visible that the standby lacks. No retry may return their results.
func TestFailoverAfterUnreplicatedCommits(t *testing.T) {
	c := startReplicated(t)
	cancelWaits := func() {
		for range 10 {
			c.primary.Await("SELECT count(pg_cancel_backend(pid)) > 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
		}
	}
	c.checkFailover(func() {
		c.standby.Kill()
		cancelWaits()
		c.primary.Kill()
		c.primary.Start()
		cancelWaits()
		c.primary.Kill()
		c.standby.Start()
	}, func() {})
}

func TestFailoverToAsynchronousStandby(t *testing.T) {
	c := startReplicated(t)
	c.awaitStatus(false)
	c.write("x", 1)
	c.primary.Set("synchronous_standby_names", "")
	c.standby.Stop()
	lost := c.write("x", 2)
	c.primary.Kill()
	c.standby.Start()
	c.standby.Promote()
	c.standby.Query(`CREATE OR REPLACE FUNCTION meshnode.server_time() RETURNS bigint LANGUAGE sql
		AS 'SELECT (extract(epoch FROM clock_timestamp()) * 1e6 - 3600e6)::bigint'`)

	testkit.EventuallyWithReason(t, testkit.Timeout, func() bool { // although nobody calls the entity
		return slices.ContainsFunc(c.Nodes(), func(p *fixture.Node) bool { return strings.Contains(p.Log.String(), "lost acknowledged commits") })
	}, func() string { return "no member logs the loss" })
	t.Log(c.awaitStatus(true).Warnings)

	c.primary.Start() // it accepts writes
	c.standby.Stop()
	if state, err := workload.ReadLog.Call(t.Context(), c.Local, nil, rpc.Key("x"), rpc.Timeout(2*time.Second)); err == nil {
		t.Errorf("the former primary has served %v", state)
	}
	c.standby.Start()
	if version := c.write("x", 3); version <= lost {
		t.Errorf("version %d follows the lost version %d", version, lost)
	}
	state, err := workload.ReadLog.Call(t.Context(), c.Local, nil, rpc.Key("x"))
	if fixture.Must(t, err); !slices.Equal(state.IDs, []uint64{1, 3}) {
		t.Errorf("the log has %v; want [1 3]", state.IDs)
	}
}
