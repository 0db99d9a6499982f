package simworkload

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.RunSimulations(m, 5*time.Second)) }
