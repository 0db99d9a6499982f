package monitor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
)

// This file keeps two clusters from sharing a database. They do not gossip with each other, so only the database can tell.

// checkOwner refuses a database that belongs to another cluster. A database without an owner adopts this cluster.
func (m *monitor) checkOwner(ctx context.Context) error {
	record, err := m.client.ReadRecord(ctx, sysrecord.Owner)
	if err != nil {
		if m.foreign.Load() == nil && m.isStoreInUse() { // The outage of the record's shard must not stop the other shards.
			return nil
		}
		return cmp.Or(m.errForeign(), err)
	}
	if record.Version == 0 {
		m.foreign.Store(nil)
		return m.adoptUnowned(ctx)
	}
	if owner := string(record.State); owner != m.cluster {
		m.foreign.Store(new(fmt.Sprintf("the store belongs to the cluster %.128q, but this node is in the cluster %q; give each cluster its own schema or database. "+
			"If you have renamed the cluster, or copied its database, run 'meshnode store adopt' with the old name", owner, m.cluster)))
		return m.errForeign()
	}
	m.foreign.Store(nil)
	return nil
}

func (m *monitor) adoptUnowned(ctx context.Context) error {
	if m.state.Refusal != "" || m.storage.Refusal("") != "" { // This node may have the wrong database.
		return nil
	}
	_, err := m.client.WriteRecord(ctx, sysrecord.Owner.Put(0, []byte(m.cluster)))
	if errors.Is(err, store.ErrFull) || errors.Is(err, store.ErrReadOnly) { // It still serves reads. The next check tries again.
		return nil
	} else if err != nil {
		return fmt.Errorf("%w: cannot record the name of its cluster: %s", store.ErrUnavailable, err.Error())
	}
	return nil
}

// isStoreInUse reports whether this node or another member has accepted the store.
func (m *monitor) isStoreInUse() bool {
	return m.wasUp || slices.ContainsFunc(m.node.Members().Members, func(p member.Info) bool {
		return agreement.CanUseStore(p) && agreement.Of(p).Store == m.state.ID
	})
}

// errForeign returns an error if the latest check has found the database of another cluster.
func (m *monitor) errForeign() error {
	if why := m.foreign.Load(); why != nil {
		return errRefused(*why)
	}
	return nil
}

// checkCluster is the gate of the operations that also work on a store that the node cannot use, such as a restore.
func (m *monitor) checkCluster(ctx context.Context) error {
	_ = m.gate(ctx) // It checks, unless the store is in use.
	if err := m.errForeign(); err != nil {
		return rpc.Errorf(rpc.FailedPrecondition, "%v", err)
	}
	return nil
}

// adopt serves admin.StoreAdopt.
func (m *monitor) adopt(ctx context.Context, from *string) (*string, error) {
	record, err := m.client.ReadRecord(ctx, sysrecord.Owner)
	switch owner := string(record.State); {
	case err != nil:
		return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
	case record.Version == 0, owner == m.cluster:
		return &m.cluster, nil
	case owner != *from:
		return nil, rpc.Errorf(rpc.FailedPrecondition, "the store belongs to the cluster %.128q, not to %.128q; nothing has changed", owner, *from)
	}
	if _, err := m.client.WriteRecord(ctx, sysrecord.Owner.Put(record.Version, []byte(m.cluster))); err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "cannot record the name of the cluster: %v; try again", err)
	}
	m.log.Info().Str("from", *from).Msg("an operator has given the store to this cluster")
	return &m.cluster, nil
}
