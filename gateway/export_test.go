package gateway

import (
	"github.com/meshnode/meshnode/gateway/internal/route"
	"github.com/meshnode/meshnode/node"
)

// NewWithDevKey accepts the tokens of IssueDevToken, but treats origins as in production.
func NewWithDevKey(n *node.Node, cfg Config) *Gateway {
	return newGateway(n, cfg, Access{JWT: JWT{Dev: true}}.issuers(cfg.Logger))
}

func (g *Gateway) PublicRouter() *route.Router { return g.public.router }
func (g *Gateway) CloseStreams()               { g.private.server.CloseStreams() }
