// Package testadmin has the cluster on which both modules test drains, evictions and key rotations.
package testadmin

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/keyring"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Cluster has nodes that save their gossip keys.
type Cluster struct {
	*testcluster.Cluster[node.Config, *node.Node]
	FirstKey []byte
	Saved    sync.Map // by node: its keys, or the error with which saving fails

	t *testing.T
}

// Run runs a parallel test on the nodes a, b and c. setup may be nil.
func Run(t *testing.T, setup func(*node.Node), test func(t *testing.T, m *Cluster, a *node.Node)) {
	t.Parallel()
	testcluster.Run(t, func(t *testing.T) {
		m := &Cluster{t: t, FirstKey: membership.GenerateKey()}
		m.Cluster = testcluster.New(t, node.New, m.config)
		m.Setup = setup
		a, _, _ := m.Start("a"), m.Start("b"), m.Start("c")
		m.Agree()
		test(t, m, a)
	})
}

func (m *Cluster) config(h testcluster.Host) node.Config {
	cfg := node.Config{
		Name: h.Name, Cluster: node.DefaultCluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger, AppVersion: "app-" + h.Name,
		Profile: membership.Local, Table: router.Params{Partitions: 256}, Limits: node.Limits{Damping: -1},
	}
	cfg.Gossip.Key, cfg.Gossip.Save = m.FirstKey, func(keys [][]byte) error {
		previous, _ := m.Saved.Swap(h.Name, keys)
		err, _ := previous.(error)
		return err
	}
	if saved, ok := m.Saved.Load(h.Name); ok {
		keys := append(slices.Clone(saved.([][]byte)), nil)
		cfg.Gossip.Key, cfg.Gossip.Secondary = keys[0], keys[1]
	}
	return cfg
}

// Expect requires an error that contains want, or none if want is empty.
func (m *Cluster) Expect(want string) func(any, error) {
	return func(_ any, err error) {
		m.t.Helper()
		if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
			m.t.Fatalf("got the error %v; want %q", err, want)
		}
	}
}

// Members lists the members that a node reports, as NAME:SERVING:VERSION.
func (m *Cluster) Members(via *node.Node) (all []string) {
	reply, err := admin.Members.Call(m.t.Context(), via, &admin.MembersRequest{Check: true}, rpc.Peer(via.Name()))
	m.Expect("")(reply, err)
	for _, one := range reply.Members {
		all = append(all, fmt.Sprint(one.Name, ":", one.Serving, ":", one.AppVersion))
	}
	return all
}

// Rotate applies a step of a key rotation through node a.
func (m *Cluster) Rotate(op keyring.Op, key []byte) ([]keyring.Report, error) {
	return keyring.Apply(m.t.Context(), m.Node("a"), keyring.Request{Op: op, ID: keyring.ID(key), Key: key})
}
