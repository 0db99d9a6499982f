//go:build process && linux

package workload

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"time"

	"github.com/meshnode/meshnode/entity/internal/linearize"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/rpc"
)

// Check ends the load. Calls must have been linearizable, and each acknowledged append, timer and message applied once.
func (l *Logs) Check() {
	c, t := l.cluster, l.cluster.T
	l.stop()
	stopped := time.Now()
	logs := finalLogs(c, l.keys())
	t.Logf("the backlog was delivered in %.1f s", time.Since(stopped).Seconds())

	outcomes := map[linearize.Outcome]int{}
	for _, op := range l.history.Ops() {
		outcomes[op.Outcome]++
	}
	timers, messages := l.addChildren(logs)
	report := linearize.Check(l.history.Ops(), logs, testkit.Timeout)
	t.Logf("%d calls acknowledged, %d rejected, %d unknown; %d messages from clients, %d timers, %d from entities: %d lost, %d doubled, %d violations",
		outcomes[linearize.Acked], outcomes[linearize.Rejected], outcomes[linearize.Unknown], outcomes[linearize.Accepted],
		timers, messages, len(report.Lost), len(report.Doubled), len(report.Violations))
	if err := report.Err(); err != nil {
		t.Error(err)
	}
	l.collections.Finish(t.Context(), c.Local)
	counts, err := l.collections.Check()
	if t.Logf("collections: %v", counts); err != nil {
		t.Error(err)
	}
	l.transactions.Finish(t.Context(), c.Local)
	checking := time.Now()
	counts, err = l.transactions.Check()
	if t.Logf("transactions, checked in %.2f s: %v", time.Since(checking).Seconds(), counts); err != nil {
		t.Error(err)
	}
	if dead := c.DeadLetters(); len(dead) > 0 {
		t.Errorf("%d dead letters, such as %+v", len(dead), dead[0])
	}
	if min(outcomes[linearize.Acked]/10, timers, messages) < 10 {
		t.Error("too few calls succeeded to show anything")
	}
}

// finalLogs waits until all timers and messages are delivered, and returns a consistent copy of the
// logs. A call with an unknown outcome may still commit while it reads them, so it then starts over.
func finalLogs(c *entityfixture.Cluster, keys int) (logs map[string][]uint64) {
	versions := func() ([]store.Record, error) {
		ctx, cancel := context.WithTimeout(c.T.Context(), 5*time.Second)
		defer cancel()
		return c.Records.Scan(ctx, store.ScanQuery{Kind: "log", Limit: keys + 1})
	}
	read := func() error {
		before, err := versions()
		if err := cmp.Or(err, c.Undelivered()); err != nil {
			<-time.After(100 * time.Millisecond)
			return err
		}
		logs = map[string][]uint64{}
		for i := range keys {
			state, err := ReadLog.Call(c.T.Context(), c.Local, nil, rpc.Key(logKey(i)))
			if err != nil {
				return err
			}
			logs[logKey(i)] = state.IDs
		}
		if after, err := versions(); err != nil || !reflect.DeepEqual(before, after) {
			return cmp.Or(err, errors.New("the logs keep changing"))
		}
		return nil
	}
	var err error
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool { err = read(); return err == nil }, func() string { return err.Error() })
	return logs
}
