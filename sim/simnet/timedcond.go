package simnet

import (
	"net"
	"net/netip"
	"sync"
	"time"
)

// timedCond is a condition variable with timeouts. All waiters share one timer.
//
// Invariant: while a goroutine waits with a time limit, the timer is set for the earliest limit or
// sooner. When it fires, all waiters wake up, check their condition and wait again.
type timedCond struct {
	mu    sync.Mutex
	cond  sync.Cond
	timer *time.Timer
	at    time.Time // when timer fires; zero if it is not set
}

func (d *timedCond) init() { d.cond.L = &d.mu }

// waitLocked waits for a broadcast or until the given time, whichever comes first. A zero time
// means no limit. The caller holds mu and checks its condition again afterwards.
func (d *timedCond) waitLocked(until time.Time) {
	if !until.IsZero() {
		d.wakeAtLocked(until)
	}
	d.cond.Wait()
}

// wakeAtLocked makes all waiters check their condition at the given time, or before.
func (d *timedCond) wakeAtLocked(at time.Time) {
	if !d.at.IsZero() && !at.Before(d.at) {
		return
	}
	d.at = at
	if wait := max(time.Until(at), 0); d.timer == nil {
		d.timer = time.AfterFunc(wait, d.fire)
	} else {
		d.timer.Reset(wait)
	}
}

func (d *timedCond) fire() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = time.Time{}
	d.cond.Broadcast()
}

func (d *timedCond) wake() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.cond.Broadcast()
}

func (d *timedCond) stopLocked() {
	if d.timer != nil {
		d.timer.Stop()
	}
	d.at = time.Time{}
	d.cond.Broadcast()
}

// sooner returns the earlier of two times. A zero time means never.
func sooner(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// passed reports whether the deadline has passed. A zero deadline never does.
func passed(deadline, now time.Time) bool { return !deadline.IsZero() && !now.Before(deadline) }

func netAddr(network string, addr netip.AddrPort) net.Addr {
	if network == "udp" {
		return net.UDPAddrFromAddrPort(addr)
	}
	return net.TCPAddrFromAddrPort(addr)
}

// opError wraps err as package net does for socket errors.
func opError(op, network string, local, remote net.Addr, err error) error {
	return &net.OpError{Op: op, Net: network, Source: local, Addr: remote, Err: err}
}
