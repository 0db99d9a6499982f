package mux

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/meshnode/meshnode/transport/internal/parts"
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

// peerLimits are the limits negotiated in the handshake.
type peerLimits struct {
	maxBody   int   // the smaller of the two sides' MaxBody
	maxCalls  int   // the smaller of the two sides' MaxCalls
	window    int64 // the peer's Window: initial credit for a multi-part body to the peer
	ownWindow int64 // this side's Window: initial credit for a multi-part body from the peer
	maxPart   int   // largest body of a data frame that the windows allow
}

func negotiateLimits(h *wire.Hello, cfg *Config) peerLimits {
	l := peerLimits{
		maxBody: cfg.MaxBody, maxCalls: cfg.MaxCalls,
		window: windowSize(h.Window), ownWindow: int64(cfg.Window),
	}
	if h.MaxBody > 0 && h.MaxBody < uint64(l.maxBody) {
		l.maxBody = int(h.MaxBody)
	}
	if h.MaxCalls > 0 && h.MaxCalls < uint64(l.maxCalls) {
		l.maxCalls = int(h.MaxCalls)
	}
	l.maxPart = parts.Largest(l.window, windowSize(h.ConnWindow))
	return l
}

// callReserveShare reserves 1/callReserveShare of maxCalls for calls, because streams may stay open for ever.
const callReserveShare = 16

func (l *peerLimits) maxStreams() int { return l.maxCalls - l.maxCalls/callReserveShare }

// windowSize converts a window in a hello to bytes. 0 means the protocol's default.
func windowSize(n uint64) int64 {
	return int64(min(cmp.Or(n, wire.DefaultWindow), maxCredit))
}

// fits reports whether a call or reply with these parts is within the limits of both sides. method
// and body are lengths in bytes. m may be nil.
func (l *peerLimits) fits(method int, m *wire.Meta, body int) bool {
	return headerBound(method, m) <= wire.MaxHeader && body <= l.maxBody && (m == nil || len(m.User) <= wire.MaxPairs)
}

// headerBound returns an upper bound, in bytes, for a header with these parts. m may be nil.
func headerBound(method int, m *wire.Meta) int {
	const (
		fixed     = 142
		perString = 5
	)
	if m == nil {
		return fixed + method
	}
	n := fixed + method + len(m.Owner) + len(m.Message) + len(m.Key) + len(m.CallerName) + len(m.Session) + len(m.Replaces)
	for _, p := range m.User {
		n += len(p.Key) + len(p.Value) + 2*perString
	}
	return n
}
