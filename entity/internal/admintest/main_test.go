// Package admintest tests that in-memory entities keep their state through the maintenance methods of package admin.
package admintest

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 10*time.Second)) }
