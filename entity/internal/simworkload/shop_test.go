package simworkload

import (
	"os"
	"strconv"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/sim/runner"
	"github.com/meshnode/meshnode/sim/scenario"
)

// SHOP_SEEDS sets the number of scenarios. The mutants in shop.yaml rely on this search, from its first seed on.
func TestShopSurvivesEverything(t *testing.T) {
	seeds, err := strconv.Atoi(os.Getenv("SHOP_SEEDS"))
	if err != nil {
		seeds = testkit.Size(1, 30)
	}
	for seed := range uint64(seeds) {
		result, err := runner.Run(scenario.RandomShop(seed+1), runner.Options{StopOnViolation: true, Entities: New})
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range result.Broken {
			t.Fatalf("seed %d broke %s: %s", result.Seed, v.Invariant, v.Detail)
		}
	}
}
