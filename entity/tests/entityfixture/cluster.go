//go:build process && linux

package entityfixture

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/store/builtin"
	"github.com/meshnode/meshnode/entity/tests/internal/workerstore"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
)

// Cluster is a cluster whose member Local also opens the store.
type Cluster struct {
	*fixture.Cluster
	// Records is Local's handle of the store. It is nil before StartLocal, and without a store.
	Records store.Store
}

// NewCluster returns a cluster without nodes.
func NewCluster(t *testing.T, cfg fixture.Config) *Cluster {
	return &Cluster{Cluster: fixture.NewCluster(t, cfg)}
}

// StartCluster starts size nodes, and waits until they serve calls.
func StartCluster(t *testing.T, size int, cfg fixture.Config) *Cluster {
	t.Helper()
	return &Cluster{Cluster: fixture.StartCluster(t, size, cfg)}
}

// StartLocal is that of fixture.Cluster, and sets Records before it calls serve.
func (c *Cluster) StartLocal(cfg node.Config, serve func()) {
	c.T.Helper()
	c.Cluster.StartLocal(cfg, func() {
		if c.Store.URL != "" {
			db, err := workerstore.Open(c.T.Context(), c.Local, c.Store.URL, "")
			fixture.Must(c.T, err)
			c.T.Cleanup(db.Close)
			c.Records = db
		}
		if serve != nil {
			serve()
		}
	})
}

// Settle waits until the live nodes have converged and own a service, and the built-in store has all its copies, if
// there are enough nodes for that.
func (c *Cluster) Settle(service string) {
	c.T.Helper()
	c.AwaitOwners(service)
	c.AwaitConverged()
	if c.Store.IsBuiltin() && len(c.Live()) >= builtin.DefaultReplicas {
		c.AwaitVoters()
	}
}

// Messages returns up to 1000 messages and timers that have a status.
func (c *Cluster) Messages(status store.Status) ([]store.Message, error) {
	ctx, cancel := context.WithTimeout(c.T.Context(), time.Second)
	defer cancel()
	return c.Records.Messages(ctx, store.MessageQuery{Status: status, Limit: 1000})
}

// DeadLetters waits until the store answers, and returns its dead letters.
func (c *Cluster) DeadLetters() (dead []store.Message) {
	c.T.Helper()
	var err error
	testkit.EventuallyWithReason(c.T, testkit.Timeout, func() bool { dead, err = c.Messages(store.Dead); return err == nil }, func() string { return err.Error() })
	return dead
}

// Undelivered returns an error unless all messages and timers are delivered.
func (c *Cluster) Undelivered() error {
	pending, err := c.Messages(store.Pending)
	if len(pending) > 0 {
		return fmt.Errorf("%d messages are pending, such as %+v", len(pending), pending[0])
	}
	return err
}
