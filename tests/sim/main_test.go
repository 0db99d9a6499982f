//go:build process && linux

package sim

import (
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

// The full build also fuzzes entities and the shop. A test names the standard build where that differs.
func TestMain(m *testing.M) { fixture.Full.Main(m) }
