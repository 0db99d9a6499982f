//go:build process && linux

package embedding

import (
	"testing"

	"github.com/meshnode/meshnode/tests/fixture"
)

func TestMain(m *testing.M) { fixture.Main(m) }
