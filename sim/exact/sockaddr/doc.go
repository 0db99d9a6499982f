// Package sockaddr replaces github.com/hashicorp/go-sockaddr in builds for GOOS=wasip1, for which
// that module does not compile. It has stubs of the names that memberlist v0.7.0 uses.
//
// No package of this module imports it. It is an ordinary package so that it is vetted and included
// in the module download. For a wasip1 build, package exact copies it next to the sources, with a
// go.mod that has the other module's name.
//
// This package is unstable: it serves package exact, and any minor version may change it.
package sockaddr
