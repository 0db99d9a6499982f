package runcmd

import (
	"context"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/cmd/autobackup"
	"github.com/meshnode/meshnode/internal/cmd/proxy"
	"github.com/meshnode/meshnode/internal/cmd/sidecar"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport/wire"
)

// This file constructs the parts of the daemon that need more than the public API of its node. It is
// the only one of the command that reaches inside a node.

// newProxy returns a proxy for cfg.Node, which must not have started.
func newProxy(cfg proxy.Config) *proxy.Proxy {
	inside := extension.Of(cfg.Node)
	service := wire.ServiceID(cfg.Service)
	return proxy.New(cfg, proxy.Env{
		Table:        func() *router.Table { return inside.TableOf(service) },
		Epochs:       inside.Epochs(service),
		HotKeys:      inside.HotKeys.Of(cfg.Service),
		Now:          inside.Now,
		CountRequest: inside.CountProxied(cfg.Service),
		Budget:       inside.Budget,
		Metrics:      inside.Metrics,
	})
}

// attachServices makes n forward the app's services to it.
func attachServices(n *node.Node, app *sidecar.App) error {
	return app.Register(n, func(service string) sidecar.Epochs {
		return extension.Of(n).Epochs(wire.ServiceID(service))
	})
}

// attachEntities makes n serve the app's kinds.
func attachEntities(n *node.Node, app *sidecar.App, cfg sidecar.EntityConfig) error {
	return app.ServeEntities(n, extension.Of(n).Metrics, cfg)
}

// policyOf returns the enforcer of n's access policy.
func policyOf(n *node.Node) *policy.Enforcer { return extension.Of(n).Policy }

// connectionLimit returns the number of inbound connections above which n evicts idle ones.
func connectionLimit(n *node.Node) int { return extension.Of(n).Budget.Limit() }

// scheduleBackups backs up s, if cfg has a folder, until stop is called.
func scheduleBackups(ctx context.Context, n *node.Node, s store.Store, cfg autobackup.Config) (stop func()) {
	if cfg.Folder == nil {
		return func() {}
	}
	return autobackup.Start(ctx, n, s, extension.Of(n).Metrics, extension.Of(n).Registers, cfg)
}
