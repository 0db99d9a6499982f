// Package overviewtest tests what package overview reports about the load of entities.
package overviewtest

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 20*time.Second)) }
