// Package archtest holds the checks of both published modules that golangci-lint cannot express: api.txt and
// docs/reference/logs.md match the code, the root module and the core packages have no heavy dependencies, and
// product code has no mutable global state. To regenerate the two files, run
//
//	go -C tests test ./archtest -update
package archtest
