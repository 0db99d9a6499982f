package sim_test

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/router"
)

func TestMain(m *testing.M) {
	os.Exit(testkit.RunSimulations(m, 5*time.Second))
}

// testTable has fewer partitions than the default, so that tables are cheap to compute.
var testTable = router.Params{Partitions: 1 << 8}
