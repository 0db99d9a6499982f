// Package telemetrytest tests the spans that package telemetry records for calls, entities and workflows. The tests
// need OpenTelemetry's SDK, which the root module does not require.
package telemetrytest

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// testTimeout limits how long a test waits for an expected event.
const testTimeout = 20 * time.Second

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, testTimeout)) }
