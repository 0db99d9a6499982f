// Package runner executes a scenario on a simulated cluster in virtual time. It injects the faults,
// generates the workload and checks the invariants throughout the run.
//
//	s, err := scenario.Shipped("split-brain")
//	res, err := runner.Run(s, runner.Options{})
//
// To add a kind of fault, add it to faultKinds and template.yaml in package scenario, and to package
// sim/internal/inject. If it needs the scenario's own workload, add it to run.apply instead.
//
// # Concurrency
//
// Run only one scenario at a time in a process.
//
// # Failures
//
// A violated invariant is reported in the result, not as an error. Run returns an error only if the
// scenario cannot be run.
//
// This package is unstable: it serves the command meshnode sim, and any minor version may change
// it.
package runner
