//go:build process && linux && long

package shop

import (
	"os"
	"syscall"
	"testing"

	"github.com/prometheus/procfs"

	"github.com/meshnode/meshnode/tests/fixture"
	"github.com/meshnode/meshnode/tests/workload/shopload"
)

func TestShopOnPostgres(t *testing.T) {
	fixture.Apps(t) // needs the real network
	fixture.InNetwork(t, func(network *fixture.Network) {
		store := fixture.Postgres(t)
		store.SetClock = fixture.FakeClock(t, store.Postgres)
		playRounds(t, shopload.Start(t, network, store))
	})
}

func TestShopOnMongo(t *testing.T) {
	fixture.Apps(t) // needs the real network
	fixture.InNetwork(t, func(network *fixture.Network) {
		store := fixture.MongoDB(t)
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
