//go:build process && linux && long

package faults

import (
	"testing"

	"github.com/meshnode/meshnode/entity/tests/entityfixture"
	"github.com/meshnode/meshnode/tests/fixture"
)

func TestStoreFaultsOnPostgres(t *testing.T) {
	fixture.InNetwork(t, func(network *fixture.Network) {
		checkLogsUnderAllFaults(t, fixture.Config{Network: network, Store: entityfixture.Postgres(t)})
	})
}

func TestStorePoisonCallOnPostgres(t *testing.T) { checkPoisonCall(t, entityfixture.Postgres(t)) }
