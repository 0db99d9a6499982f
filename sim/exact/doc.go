// Package exact runs a program so that it behaves identically every time. The program is compiled
// for GOOS=wasip1 and runs under wazero. Its only source of randomness is seeded, and its clock
// moves only while the whole program sleeps.
//
//	prog, err := exact.Build(ctx, exact.BuildConfig{Package: "./sim/exact/simulator"})
//	err = exact.Run(ctx, prog, exact.RunConfig{Stdin: scenario, Seed: 7, Stdout: os.Stdout})
//
// These are the only sources of nondeterminism in a Go program. WebAssembly has one thread and no
// preemption. So the random bytes that the runtime requests at its start determine the scheduler's
// choices, the order of maps and of select, and math/rand/v2. The garbage collector runs after a
// certain amount of allocation.
//
// Hence the same Program with the same seed, arguments, input and environment produces the same
// output, byte for byte, on every machine. Another version of Go or of the sources may produce
// another output. A Program identifies both.
//
// # Building
//
// Build needs the go command and the sources of this module. It caches the result in the user's
// cache under a hash of the sources. It copies the sources that the program consists of and builds
// the copy, so that the result depends neither on the directory nor on its other files. One
// dependency of memberlist does not compile for wasip1. Package sockaddr replaces it there.
//
// A program may belong to a nested module, such as that of entities. In a checkout, the hash and
// the copy then cover the sources of both modules.
//
// # Concurrency
//
// All functions are safe for concurrent use, also by several processes that share a cache. A
// Program is immutable.
//
// # Failures
//
// Build returns ErrNoGo, ErrNoSource, ErrBuild with the compiler's output, or ErrCache. Run returns
// one of these errors:
//
//   - ErrConfig if the configuration is invalid.
//   - ErrProgram if the program is missing or cannot be compiled.
//   - ErrCache if the cache cannot be written.
//   - ErrStuck if the virtual clock stands still for too long.
//   - ErrTrap if the program violates the rules of WebAssembly.
//   - An ExitError if the exit status is not 0.
//   - The error of ctx.
//
// If all goroutines of a Go program wait for each other, the program exits with status 2 and
// reports the deadlock on standard error.
//
// This package is unstable: it serves the command meshnode sim, and any minor version may change
// it.
package exact
