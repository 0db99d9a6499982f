package mux

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/transport/wire"
)

// Limits is transport.Limits.
type Limits struct {
	MaxBody       int
	MaxCalls      int
	MaxConns      int
	MaxServed     int
	MaxIncomplete int
	MaxQueued     int
	MaxUnread     int
	Window        int
	ConnWindow    int

	WriteTimeout     time.Duration
	HandshakeTimeout time.Duration
	DialTimeout      time.Duration
	Keepalive        time.Duration
	KeepaliveTimeout time.Duration
	IdleTimeout      time.Duration
	StallTimeout     time.Duration
}

// Defaults of Limits.
const (
	DefaultMaxBody          = 4 << 20 // bytes
	defaultMaxCalls         = 16384   // in flight on one connection
	defaultMaxConns         = 32768
	defaultMaxServed        = 65536              // in flight over all connections
	defaultWindow           = wire.DefaultWindow // bytes, for one stream
	defaultConnWindow       = 256 << 10          // bytes, for one connection
	defaultMaxUnread        = 64 << 20           // bytes, for one connection
	defaultMaxQueued        = 16 << 20           // bytes, for one connection
	defaultMaxIncomplete    = 1 << 30            // bytes, over all connections
	defaultKeepalive        = 15 * time.Second   // idle time before a ping
	defaultKeepaliveTimeout = 10 * time.Second   // for the pong
	defaultIdleTimeout      = 10 * time.Minute
	defaultStallTimeout     = 60 * time.Second
	defaultWriteTimeout     = 10 * time.Second // per write
	defaultHandshakeTimeout = 5 * time.Second
	defaultDialTimeout      = 3 * time.Second // connect and handshake
)

// setDefaultLimits replaces the zero fields of l with their defaults, and validates the others.
func setDefaultLimits(l *Limits) error {
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{
		{&l.WriteTimeout, defaultWriteTimeout},
		{&l.HandshakeTimeout, defaultHandshakeTimeout},
		{&l.DialTimeout, defaultDialTimeout},
		{&l.Keepalive, defaultKeepalive},
		{&l.KeepaliveTimeout, defaultKeepaliveTimeout},
		{&l.StallTimeout, defaultStallTimeout},
	} {
		if *d.field <= 0 {
			*d.field = d.value
		}
	}
	l.IdleTimeout = cmp.Or(l.IdleTimeout, defaultIdleTimeout)
	for _, n := range []struct {
		name         string
		field        *int
		value, least int
	}{
		{"MaxBody", &l.MaxBody, DefaultMaxBody, 1 << 10},
		{"MaxCalls", &l.MaxCalls, defaultMaxCalls, 1},
		{"MaxConns", &l.MaxConns, defaultMaxConns, 1},
		{"MaxServed", &l.MaxServed, defaultMaxServed, 1},
		{"MaxIncomplete", &l.MaxIncomplete, defaultMaxIncomplete, 1},
		{"MaxQueued", &l.MaxQueued, defaultMaxQueued, 1},
		{"MaxUnread", &l.MaxUnread, defaultMaxUnread, 1},
		{"Window", &l.Window, defaultWindow, minWindow},
		{"ConnWindow", &l.ConnWindow, defaultConnWindow, minWindow},
	} {
		*n.field = cmp.Or(*n.field, n.value)
		if *n.field < n.least {
			return fmt.Errorf("transport: %s is %d; want %d or more", n.name, *n.field, n.least)
		}
	}
	switch {
	case l.MaxBody > wire.MaxBody:
		return errors.New("transport: MaxBody must be at most 1 GiB")
	case int64(l.Window) > maxCredit || int64(l.ConnWindow) > maxCredit:
		return errors.New("transport: a window must be at most 2 GiB")
	}
	l.MaxIncomplete = max(l.MaxIncomplete, l.MaxBody)
	return nil
}
