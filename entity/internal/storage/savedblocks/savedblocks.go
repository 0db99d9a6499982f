// Package savedblocks keeps a copy of the blocks of users in the store. They live in the mesh's registers, which a restart
// of all nodes loses unless those have data directories.
package savedblocks

import (
	"cmp"
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/agreement"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/call/policy"
	"github.com/meshnode/meshnode/internal/control/singleton"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	interval      = 250 * time.Millisecond
	retryInterval = 10 * time.Second
	leaveTimeout  = time.Second
)

// Registers is the part of extension.Registers that the copy needs.
type Registers interface {
	singleton.Registers
	backup.Registers
	OnChange(listener func())
}

type keeper struct {
	node      *node.Node
	client    *storeclient.Client
	registers Registers
	job       *singleton.Job
	changed   atomic.Bool // the registers may differ from the record

	turn   chan struct{} // guards the fields below; not a mutex, because its holder waits for the store
	merged store.Version // of the record that the registers include
	saved  []string      // the blocked users in that record, if this node has written it
}

// Start merges the saved blocks into the registers. From then on, one member saves each change, and so does a node that
// leaves. Call it before n starts.
func Start(ctx context.Context, n *node.Node, client *storeclient.Client, registers Registers) {
	k := &keeper{node: n, client: client, registers: registers, turn: make(chan struct{}, 1)}
	k.job = &singleton.Job{Node: n, Registers: registers, Service: "mesh", Key: "blocks", Eligible: agreement.CanUseStore}
	k.changed.Store(true)
	registers.OnChange(func() { k.changed.Store(true) })
	n.OnDrain(func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
		defer cancel()
		if k.canUseStore() {
			k.saveChanges(ctx)
		}
	})
	go k.run(ctx)
}

func (k *keeper) canUseStore() bool {
	self, _ := k.node.Members().Find(k.node.Name())
	return agreement.CanUseStore(self)
}

func (k *keeper) run(ctx context.Context) {
	for isLoaded := false; pause.Sleep(ctx, interval); {
		switch {
		case isLoaded && !k.changed.Load(), !k.canUseStore():
		case !isLoaded:
			isLoaded = k.inTurn(ctx, k.load) == nil
		case k.job.Assigned() && !k.saveChanges(ctx):
			pause.Sleep(ctx, retryInterval)
		}
	}
}

func (k *keeper) inTurn(ctx context.Context, work func(context.Context) error) error {
	select {
	case k.turn <- struct{}{}:
		defer func() { <-k.turn }()
		return work(ctx)
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (k *keeper) saveChanges(ctx context.Context) (ok bool) {
	err := k.inTurn(ctx, func(ctx context.Context) error {
		if !k.changed.Swap(false) {
			return nil
		}
		return k.save(ctx)
	})
	if err != nil {
		k.changed.Store(true)
	}
	if err != nil && len(k.registers.Values(policy.BlockKind)) > 0 {
		log := k.node.Logger()
		log.Warn().Err(err).Msg("cannot save the blocks of users in the store; a restart of all nodes without data directories would lose them")
	}
	return err == nil
}

func (k *keeper) load(ctx context.Context) error {
	value, err := k.client.Load(ctx, sysrecord.SavedBlocks.Read())
	if err != nil || value.Record.Version == k.merged {
		return err
	}
	var pages [][]byte
	_ = rpc.Decode(value.Record.State, &pages) // The next save replaces a damaged record.
	if err := k.registers.Import(ctx, policy.BlockKind, pages); err != nil {
		return err
	}
	k.merged = value.Record.Version
	k.saved = nil
	return nil
}

func (k *keeper) save(ctx context.Context) error {
	if err := k.load(ctx); err != nil {
		return err
	}
	blocked := slices.Sorted(slices.Values(k.registers.Values(policy.BlockKind)))
	isSaved := k.saved != nil && slices.Equal(blocked, k.saved)
	if isSaved || k.merged == 0 && len(blocked) == 0 {
		return nil
	}
	state, err := rpc.Encode(nil, new(k.registers.Export(policy.BlockKind)))
	if err != nil {
		return err
	}
	outcome, err := k.client.Commit(ctx, sysrecord.SavedBlocks.Put(k.merged, state))
	if err = cmp.Or(err, outcome.Err); err != nil {
		return err
	}
	k.merged = outcome.Version
	k.saved = append([]string{}, blocked...)
	return nil
}
