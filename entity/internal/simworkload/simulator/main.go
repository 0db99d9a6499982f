// Command simulator is the program for exact runs of scenarios with entities or the shop.
package main

import (
	"github.com/meshnode/meshnode/entity/internal/simworkload"
	"github.com/meshnode/meshnode/sim/exact/guest"
)

func main() { guest.Main(simworkload.New) }
