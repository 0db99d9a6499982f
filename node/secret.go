package node

import (
	"fmt"

	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/transport/mtls"
)

func (n *core) SetSecret(secret string) error {
	if err := n.router.Endpoint.SetSecret(secret); err != nil {
		return fmt.Errorf("node %s keeps its secrets: %w", n.cfg.Name, err)
	}
	extension.Of(n).Hooks.NoteSecret(secret)
	n.log.Info().Strs("ids", n.secretIDs()).Msg("the secrets were set")
	return n.applyGossipKeys()
}

// applyGossipKeys passes the present keys to gossip, if that has started and is encrypted.
func (n *core) applyGossipKeys() error {
	n.gossipKeysMu.Lock()
	defer n.gossipKeysMu.Unlock()
	if cluster, keys := n.router.Cluster(), n.gossipKeys(); cluster != nil && len(keys) > 0 {
		return cluster.SetKeys(keys)
	}
	return nil
}

// secretIDs returns the id of each of the node's secrets, in their order. It is that of the derived gossip key.
func (n *core) secretIDs() []string {
	return keyring.State{Keys: mtls.GossipKeys(n.cfg.TLS)}.IDs()
}

// gossipKeys returns the keys in use, the primary first.
func (n *core) gossipKeys() [][]byte {
	if mtls.HasSecret(n.cfg.TLS) {
		return mtls.GossipKeys(n.cfg.TLS)
	}
	return n.keyring.Keys()
}

func (n *core) gossipKeyIDs() []uint64 { return gossip.KeyIDs(n.gossipKeys()) }
