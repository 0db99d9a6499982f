package simworkload

// The module and the main package of the program for exact runs, as in exact.BuildConfig.
const (
	Module    = "github.com/meshnode/meshnode/entity"
	Simulator = "./internal/simworkload/simulator"
)
