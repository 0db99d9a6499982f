//go:build process && linux

package durable

import (
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/tests/internal/bankworker/check"
	"github.com/meshnode/meshnode/tests/fault"
)

// Nodes that process transfers are killed at random. Every acknowledged transfer must be applied
// exactly once or become a dead letter. Messages from one client to one account, and the
// messages between two accounts, must be applied in order.
func TestCrash(t *testing.T) {
	c := startTransfers(t, "")
	faults := fault.NewSchedule(c.Cluster.Cluster, fault.Exits)
	faults.BeforeRound = func(target fault.Target) func() {
		if target.Rand.IntN(3) > 0 { // Otherwise the faults hit the recovery.
			c.awaitBusy()
		}
		return func() {}
	}
	const minRestarts = 10
	for len(c.all) < len(c.Nodes())+minRestarts {
		faults.Run(fault.Duration(20 * time.Second))
	}
	report, receipts := c.audit()
	if err := report.Err(); err != nil {
		t.Error(err)
	}
	if report.Transfers == 0 || report.DeadLetters == 0 || len(receipts) < 3 {
		t.Error("the load has not produced every outcome")
	}
}

// If an entity does not consume a message in the transaction that applies it, the checker must find
// doubled transfers.
func TestCrashWithoutDedup(t *testing.T) { crashWithBug(t, "no-dedup", check.Doubled) }

// If calls are acknowledged before they are stored, the checker must find lost transfers.
func TestCrashWithEarlyAck(t *testing.T) { crashWithBug(t, "early-receipt", check.Lost) }

// crashWithBug kills all nodes at once, and expects the checker to find the injected bug.
func crashWithBug(t *testing.T, plant string, want check.Fault) {
	c := startTransfers(t, plant)
	fault.KillAll.Inject(fault.Target{Cluster: c.Cluster.Cluster})
	report, _ := c.audit()
	if t.Log(report.Err()); len(report.Faults[want]) == 0 {
		t.Errorf("no transfer is %s", want)
	}
}
