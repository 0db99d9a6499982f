// Package telemetrytest tests the spans that package telemetry records for entities and workflows.
package telemetrytest

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 20*time.Second)) }
