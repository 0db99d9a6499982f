//go:build process && linux

package durable

import (
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
)

func TestMain(m *testing.M) { entityfixture.Main(m) }
