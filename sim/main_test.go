package sim_test

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
)

func TestMain(m *testing.M) {
	os.Exit(testkit.RunSimulations(m, 5*time.Second))
}

var testTable = testsim.Table
