package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/meshnode/meshnode/entity/internal/storage/pausetable"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/call/policy"
)

// maxBlockBytes is ample for the 100,000 users that can be blocked.
const maxBlockBytes = 256 << 20

// Decisions says which of the operators' decisions hold after a restore. Where the backup and the cluster disagree, the
// newer decision wins.
type Decisions struct {
	BlockedUsers int      `json:"blocked_users"`
	BlocksError  string   `json:"blocks_error,omitempty"` // why some blocks are lost
	PausedKinds  []string `json:"paused_kinds,omitempty"` // those whose pause comes from the backup
}

// Registers is the part of extension.Registers that copies the blocks of users.
type Registers interface {
	Values(kind string) []string
	Export(kind string) (pages [][]byte)
	Import(ctx context.Context, kind string, pages [][]byte) error
}

// WithBlocks adds the blocks and unblocks of users to the exports of s.
func WithBlocks(s Exporter, registers Registers) Exporter { return withBlocks{s, registers} }

type withBlocks struct {
	Exporter
	registers Registers
}

func (s withBlocks) Export(ctx context.Context, q store.ExportQuery, yield func(store.Item) error) error {
	for _, page := range s.registers.Export(policy.BlockKind) {
		if err := yield(store.Item{Entity: sysrecord.Blocks.ID, Record: &store.Record{Version: 1, State: page}}); err != nil {
			return err
		}
	}
	return s.Exporter.Export(ctx, q, yield)
}

// decisionRecords holds a backup's decisions until its checksum is verified.
type decisionRecords struct {
	blocks     [][]byte // a backup of this release has at least one page
	blockBytes int
	pauses     *pausetable.Table // nil if no kind was ever paused
	ownPauses  *pausetable.Table // the store's, before the restore
}

// add ignores the other system records.
func (d *decisionRecords) add(item store.Item) error {
	const pageOverhead = 128
	switch {
	case item.Record == nil:
	case item.Entity == sysrecord.Pauses.ID:
		d.pauses = pausetable.Parse(item.Record)
	case item.Entity == sysrecord.Blocks.ID:
		if d.blockBytes += pageOverhead + len(item.Record.State); d.blockBytes > maxBlockBytes {
			return fmt.Errorf("%w: it has too many blocks", ErrDamaged)
		}
		d.blocks = append(d.blocks, bytes.Clone(item.Record.State))
	}
	return nil
}

// restoreDecisions restores pauses and blocks. Call it before deleting the marker, because calls and timers then resume.
func (re *restorer) restoreDecisions(ctx context.Context) error {
	d := &re.decisions
	var result Decisions
	if d.pauses != nil {
		err := re.updatePauses(ctx, func(t *pausetable.Table, now time.Time) {
			result.PausedKinds = t.Adopt(d.pauses, d.ownPauses, now)
		})
		if err != nil {
			return err
		}
	}
	if d.blocks == nil && len(result.PausedKinds) > 0 { // Release 0.3 has saved pauses, but no blocks.
		result.BlocksError = "the backup is from a release before 0.5"
		re.report.Decisions = &result
	}
	if d.blocks == nil || re.registers == nil {
		return nil
	}
	if err := re.registers.Import(ctx, policy.BlockKind, d.blocks); err != nil {
		result.BlocksError = err.Error() // Do not fail the restore: a repeat would fail too, and leave the store unusable.
	}
	result.BlockedUsers = len(re.registers.Values(policy.BlockKind))
	re.report.Decisions = &result
	return nil
}

// pauseAll pauses all kinds, if that was requested.
func (re *restorer) pauseAll(ctx context.Context) error {
	if !re.Paused {
		return nil
	}
	re.report.Paused = true
	return re.updatePauses(ctx, func(t *pausetable.Table, now time.Time) {
		t.Pause(pausetable.All, pausetable.Entry{Since: now, By: "restore"})
	})
}

// updatePauses changes the store's pauses. Nodes read them together with the marker, so a node that sees the end of the
// restore also sees the change.
func (re *restorer) updatePauses(ctx context.Context, change func(t *pausetable.Table, now time.Time)) error {
	for range maxRounds {
		values, err := re.load(ctx, []store.Read{sysrecord.Pauses.Read(), sysrecord.Clock.Read()})
		if err != nil {
			return err
		}
		t := pausetable.Parse(&values[0].Record)
		before := maps.Clone(t.Entries)
		change(t, values[1].Now.Add(storeclient.ParseClock(&values[1].Record).Offset))
		if maps.Equal(before, t.Entries) {
			return nil
		}
		if done, err := re.apply(ctx, t.Txn()); done || err != nil {
			return err
		}
	}
	return errors.New("the restore keeps conflicting with changes of the pauses")
}
