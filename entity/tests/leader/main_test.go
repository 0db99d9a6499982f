//go:build process && linux

package leader

import (
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
)

func TestMain(m *testing.M) { entityfixture.Main(m) }
