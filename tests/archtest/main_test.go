package archtest

import (
	"os"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

func TestMain(m *testing.M) { os.Exit(testkit.Run(m, 10*time.Second)) }
