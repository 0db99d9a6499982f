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
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const interval = 250 * time.Millisecond

// Registers is the part of extension.Registers that the copy needs.
type Registers interface {
	singleton.Registers
	backup.Registers
	OnChange(listener func())
}

type keeper struct {
	client    *storeclient.Client
	registers Registers
	merged    store.Version // of the record that the registers include
	saved     []string      // the blocked users in that record, if this node has written it
}

// Keep merges the saved blocks into the registers. From then on, one member saves each change. It returns when ctx is done.
func Keep(ctx context.Context, n *node.Node, client *storeclient.Client, registers Registers) {
	k := &keeper{client: client, registers: registers}
	canUseStore := func(m member.Info) bool { return agreement.Of(m).Usable }
	job := &singleton.Job{Node: n, Registers: registers, Service: "mesh", Key: "blocks", Eligible: canUseStore}
	var changed atomic.Bool
	changed.Store(true)
	registers.OnChange(func() { changed.Store(true) })
	for isLoaded := false; pause.Sleep(ctx, interval); {
		if isLoaded && !changed.Load() {
			continue
		}
		switch self, _ := n.Members().Find(n.Name()); {
		case !canUseStore(self):
		case !isLoaded:
			isLoaded = k.load(ctx) == nil
		case job.Assigned():
			changed.Store(false)
			if err := k.save(ctx); err != nil {
				changed.Store(true)
				log := n.Logger()
				log.Warn().Err(err).Msg("cannot save the blocks of users in the store; a restart of all nodes without data directories would lose them")
				pause.Sleep(ctx, 10*time.Second)
			}
		}
	}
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
