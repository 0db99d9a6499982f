// Package clustertest tests package live together with nodes. Beside that package's own tests, these would
// make go test compile everything in between again.
package clustertest

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.RunSimulations(m, 10*time.Second)) }
