// Command simulator is the program for exact runs of scenarios without entities.
package main

import "github.com/meshnode/meshnode/sim/exact/guest"

func main() { guest.Main(nil) }
