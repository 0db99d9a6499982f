//go:build process && linux && long

package rolling

import "testing"

func TestShopUpgradesAndRollsBackOnPostgres(t *testing.T) {
	withShop(t, "postgres", upgradeAndRollBack)
}

func TestShopUpgradesAndRollsBackOnMongo(t *testing.T) { withShop(t, "mongodb", upgradeAndRollBack) }

func TestFinalizeSurvivesFaultsOnPostgres(t *testing.T) { withShop(t, "postgres", finalizeUnderFaults) }

func TestFinalizeSurvivesFaultsOnMongo(t *testing.T) { withShop(t, "mongodb", finalizeUnderFaults) }

func TestShopSurvivesCrashesWhileMixedOnPostgres(t *testing.T) {
	withShop(t, "postgres", crashWhileMixed)
}

func TestShopSurvivesCrashesWhileMixedOnMongo(t *testing.T) { withShop(t, "mongodb", crashWhileMixed) }
