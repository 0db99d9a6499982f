package mux

import (
	"math"
	"time"

	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mtls"
)

// RevocationGrace is how long the in-flight calls and streams of a peer may go on after its secret was removed.
const RevocationGrace = 10 * time.Second

// admitsAll is the last call in a goaway whose sender goes on admitting calls.
const admitsAll = math.MaxUint64

// SetSecret replaces the secrets of Config.TLS, as mtls.SetSecret does, and applies them to the open connections.
func (ep *Endpoint) SetSecret(text string) error {
	if err := mtls.SetSecret(ep.cfg.TLS, text); err != nil {
		return err
	}
	for _, c := range ep.openConns() {
		c.applySecrets()
	}
	return nil
}

// applySecrets begins to close a connection whose handshake has used a secret that is superseded or removed. It must
// also run after the connection is registered, because SetSecret does not see a handshake that is under way.
func (c *Conn) applySecrets() {
	secured, ok := c.nc.(*mtls.Conn)
	if !ok {
		return
	}
	switch secured.Standing() {
	case mtls.Current:
	case mtls.Superseded:
		c.requestReplacement()
	case mtls.Revoked:
		c.sendGoAway(connerr.ErrSecretChanged)
		time.AfterFunc(RevocationGrace, func() { c.fail(connerr.ErrSecretChanged) })
	}
}

// requestReplacement makes both sides start their next calls on a new connection. Unlike sendGoAway, it still admits
// the calls that cross its goaway, because one-way calls would otherwise be lost. See closeIfDrained for the end.
func (c *Conn) requestReplacement() {
	if c.goaway.Swap(true) {
		return
	}
	c.out.forceControl(byFlusher, goAwayFrame(admitsAll, connerr.ErrSecretChanged))
}
