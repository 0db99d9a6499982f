package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"

	"github.com/meshnode/meshnode/entity/internal/storage/pausetable"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/rpc"
)

// Options are the choices of a restore.
type Options struct {
	Replace bool `json:"replace,omitempty"` // first delete what the store holds
	Paused  bool `json:"paused,omitempty"`  // pause all kinds
	DryRun  bool `json:"dry_run,omitempty"` // only make the checks
	// Foreign confirms that another store's backup may replace this store's data.
	Foreign bool `json:"foreign,omitempty"`
	// Continue makes the store's scheduled backups continue the line of the backup's store.
	Continue bool `json:"continue,omitempty"`
}

// Ancestry describes a store's latest restore. It is the state of sysrecord.Ancestry, in JSON.
type Ancestry struct {
	Store    string `json:"store"` // of the backup
	Checksum string `json:"checksum"`
	// Line, if not empty, replaces the store's own id in the names of its scheduled backups.
	Line string `json:"line,omitempty"`
	// Taken and Restored are the store times of the backup and of the restore, in Unix microseconds.
	Taken    int64 `json:"taken_us"`
	Restored int64 `json:"restored_us"`
}

// ParseAncestry returns the zero Ancestry for a store that was never restored.
func ParseAncestry(r *store.Record) (a Ancestry) {
	_ = json.Unmarshal(r.State, &a)
	return a
}

func (re *restorer) recordAncestry(ctx context.Context) error {
	values, err := re.load(ctx, []store.Read{sysrecord.Ancestry.Read()})
	if err != nil {
		return err
	}
	b := &re.report.Summary
	a := Ancestry{Store: b.Store, Checksum: b.Checksum, Line: ParseAncestry(&values[0].Record).Line, Taken: b.Taken, Restored: values[0].Now.UnixMicro()}
	if re.Continue {
		a.Line = cmp.Or(b.Line, b.Store)
	}
	state, _ := json.Marshal(a) // It cannot fail.
	if done, err := re.apply(ctx, re.fenced(sysrecord.Ancestry.Put(values[0].Record.Version, state))); !done {
		return cmp.Or(err, store.ErrConflict)
	}
	return nil
}

// check fails if the restore must not begin, or could not finish. It changes nothing.
func (re *restorer) check(ctx context.Context) error {
	values, err := re.load(ctx, []store.Read{sysrecord.Ancestry.Read(), sysrecord.Pauses.Read()})
	if err != nil {
		return err
	}
	ancestry := ParseAncestry(&values[0].Record)
	re.decisions.ownPauses = pausetable.Parse(&values[1].Record)
	re.version = values[2].Record.Version
	re.awaited = re.version != 0
	interrupted := parseMarker(values[2].Record.State)
	re.report.Resumed = interrupted.Checksum != ""
	isRepeat := interrupted.Checksum == re.report.Checksum
	if re.report.Resumed && !isRepeat && !re.Replace {
		return errIncomplete()
	}
	if !re.awaited && !re.Replace && ancestry.Checksum == re.report.Checksum {
		return rpc.Errorf(rpc.FailedPrecondition, "the store is not empty, because this backup is restored already; to discard the changes since, restore with --force")
	}
	re.Replace = re.Replace || interrupted.Replace
	if err := re.requireEmpty(ctx); err != nil {
		return err
	}
	var deletes bool
	if re.Replace && !isRepeat {
		if deletes, err = HasData(ctx, re.store); err != nil {
			return err
		}
	}
	if deletes && !re.Foreign {
		if err := re.checkOrigin(ctx, ancestry); err != nil {
			return err
		}
	}
	return re.checkSpace(ctx, deletes)
}

func (re *restorer) checkOrigin(ctx context.Context, ancestry Ancestry) error {
	info, err := re.store.Info(ctx)
	own := fmt.Sprintf("%016x", info.ID)
	if origin := re.report.Store; err == nil && origin != own && origin != ancestry.Store {
		return rpc.Errorf(rpc.FailedPrecondition, "the backup is from the store %s, but this cluster has the store %s; nothing has changed; "+
			"check --addr, or to replace this store's data anyway, name the backup's file, and add --store-id %[1]s", origin, own)
	}
	return err
}

// raiseVersion gives the store the backup's cluster version, unless it has a higher one.
func (re *restorer) raiseVersion(ctx context.Context) error {
	info, err := re.store.Info(ctx)
	if err != nil || info.ClusterVersion >= re.report.ClusterVersion {
		return err
	}
	return re.store.Finalize(ctx, re.report.ClusterVersion)
}

// bounded is a store that knows its capacity in bytes, or returns 0.
type bounded interface {
	Capacity(context.Context) (int64, error)
}

// checkSpace wants a margin before a restore deletes data. Otherwise it refuses only what cannot fit.
func (re *restorer) checkSpace(ctx context.Context, deletes bool) (err error) {
	if s, ok := re.store.(bounded); ok {
		re.report.Capacity, err = s.Capacity(ctx)
	}
	needed := re.report.DataBytes
	if deletes {
		needed = re.report.Footprint * 9 / 8
	}
	if room := re.report.Capacity; err == nil && room > 0 && needed > room {
		return rpc.Errorf(rpc.FailedPrecondition, "the backup needs about %d MiB, but the store has room for %d MiB; nothing has changed; grow the volumes of its voters",
			re.report.Footprint*9/8>>20+1, room>>20)
	}
	return err
}

// footprint estimates the bytes of an encoded item and of its index entries, as bbolt stores them.
func footprint(item *store.Item, size int) int64 {
	const (
		page     = 4096
		overhead = 32
		// Leaves are about this full. Each holds at least two items, in whole pages.
		filledBytes = page * 7 / 10
	)
	perLeaf := max(filledBytes/(size+overhead), 2)
	bytes := (perLeaf*(size+overhead) + page - 1) / page * page / perLeaf
	if size > page {
		bytes += min(size/8, size-page) // It is stored in pieces.
	}
	entry := 2 * (overhead + len(item.Entity.Kind) + len(item.Entity.Key))
	if item.Message != nil {
		bytes += 3 * (entry + 2*len(item.Message.ID))
	} else if item.Record != nil {
		for _, index := range item.Record.Indexes {
			bytes += 2 * (entry + len(index.Index) + len(index.Value))
		}
	}
	return int64(bytes)
}
