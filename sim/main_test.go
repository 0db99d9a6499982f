package sim_test

import (
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/router"
)

func TestMain(m *testing.M) {
	// A small cluster in virtual time rarely has two runnable goroutines, so further processors only
	// spin. The long tests use all of them, to cover parallel execution.
	runtime.GOMAXPROCS(testkit.Size(1, runtime.GOMAXPROCS(0)))
	os.Exit(testkit.Run(m, 5*time.Second))
}

// testTable has fewer partitions than the default, so that tables are cheap to compute.
var testTable = router.Params{Partitions: 1 << 8}
