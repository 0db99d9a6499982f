// Package proctest contains the tests that need real processes. They build meshnode, start clusters
// on loopback or in network namespaces, kill, freeze and restart members, and check what clients
// observe. They need the build tag process:
//
//	go test -tags process -v ./internal/checks/proctest
//
// Some tests need root or extra packages; .ci/process.sh installs those and selects the tests by
// name prefix.
package proctest
