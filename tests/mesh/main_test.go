//go:build process && linux

package mesh

import (
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

func TestMain(m *testing.M) { fixture.Main(m) }
