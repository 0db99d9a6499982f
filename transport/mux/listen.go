package mux

import (
	"context"
	"fmt"
	"net/netip"

	"github.com/meshnode/meshnode/transport/portmux"
)

func (ep *Endpoint) Listen(ctx context.Context, addr string) (netip.AddrPort, error) {
	port, err := portmux.Open(ctx, ep.cfg.Network, addr)
	if err != nil {
		return netip.AddrPort{}, fmt.Errorf("transport: %w", err)
	}
	ep.mu.Lock()
	defer ep.mu.Unlock()
	if ep.state != stateServing {
		_ = port.Close() // it has accepted nothing
		return netip.AddrPort{}, ErrClosed
	}
	ep.ports = append(ep.ports, port)
	ep.active.Go(func() {
		if err := port.Serve(ep.PortHandlers()); err != nil {
			ep.log.Error().Err(err).Msg("listener failed")
		}
	})
	return port.Addr(), nil
}

// PortHandlers returns the handlers with which a port serves this endpoint. Add those of the other
// protocols that share the port.
func (ep *Endpoint) PortHandlers() portmux.Handlers {
	return portmux.Handlers{
		Mesh:     ep.ServeConn,
		Wrap:     ep.withRawSyscalls,
		Refused:  ep.refused,
		TLS:      ep.cfg.TLS,
		IsMember: ep.cfg.IsMember,
		Budget:   ep.cfg.Budget,
	}
}
