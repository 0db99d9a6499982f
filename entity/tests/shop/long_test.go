//go:build process && linux && long

package shop

import (
	"os"
	"syscall"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/entity/tests/workload/shopload"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestShopOnPostgres(t *testing.T) {
	entityfixture.Apps(t) // needs the real network
	fixture.InNetwork(t, func(network *fixture.Network) {
		store := entityfixture.Postgres(t)
		store.SetClock = entityfixture.FakeClock(t, entityfixture.PostgresOf(store))
		playRounds(t, shopload.Start(t, network, store))
	})
}

func TestShopOnMongo(t *testing.T) {
	entityfixture.Apps(t) // needs the real network
	fixture.InNetwork(t, func(network *fixture.Network) {
		store := entityfixture.MongoDB(t)
		// MongoDB yields the CPU many times in each flush of its journal. Beside busy processes of the same priority,
		// a commit then takes seconds.
		threads, err := procfs.AllThreads(fixture.ProcessesBelow(os.Getpid(), "mongod")[0])
		fixture.Must(t, err)
		for _, thread := range threads {
			_ = syscall.Setpriority(syscall.PRIO_PROCESS, thread.PID, -15) // It may have exited.
		}
		playRounds(t, shopload.Start(t, network, store))
	})
}
