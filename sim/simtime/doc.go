// Package simtime runs a function in virtual time, which advances only while all goroutines of the
// function are blocked, and then jumps to the next timer. Run uses a testing/synctest bubble. Under
// wasip1 none is needed, because the host's clock is already virtual (see package exact).
//
// Virtual time stops if a goroutine blocks on something outside the bubble: a system call, a mutex
// whose holder sleeps, or a channel created outside. A Watchdog then reports all goroutine stacks,
// so that the run does not hang.
//
// This package is unstable: it serves package sim and this module's tests, and any minor version
// may change it.
package simtime
