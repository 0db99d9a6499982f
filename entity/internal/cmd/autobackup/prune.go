package autobackup

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
)

// writerKind is that of the register with writer.Token.
const writerKind = "backup-writer"

// writer is the state of sysrecord.BackupWriter, in JSON. A copy of a database has the original's records, but its nodes lack
// the original's gossip. So do nodes that have all restarted without data directories.
//
// Invariant: a backup from before Since is deleted only at an age at which its own writer would have deleted it.
type writer struct {
	Token     string        `json:"token"`
	Timeline  uint64        `json:"timeline"`
	Retention time.Duration `json:"retention"` // for how long it keeps a backup
	// Since is when it took over, as an archive.Entry.StoreTime. Inherited is the Retention of the writers before.
	Since     int64         `json:"since"`
	Inherited time.Duration `json:"inherited"`
}

// takeOver returns the writer, which is now this cluster.
func (s *scheduler) takeOver(ctx context.Context, st *state) (w writer, err error) {
	limited, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	values, err := sysrecord.Load(limited, s.store, sysrecord.BackupWriter)
	if err != nil {
		return w, err
	}
	_ = json.Unmarshal(values[0].Record.State, &w)
	old := w
	if forked, ok := s.store.(store.Forked); ok { // A copy of the built-in store's volumes has needed a forced recovery.
		w.Timeline = forked.Timeline()
	}
	if w.Token, _ = s.registers.Get(writerKind, uploaderKey); w.Token == "" {
		w.Token = rand.Text()
		if err := s.registers.Set(limited, writerKind, uploaderKey, w.Token); err != nil {
			return w, err
		}
	}
	w.Retention = st.ageAtTick(s.cfg.Schedule.periodic, s.cfg.Keep)
	if w.Token != old.Token || w.Timeline != old.Timeline {
		if st.now.Store.Sub(time.UnixMicro(old.Since)) > old.Inherited {
			w.Inherited = 0
		}
		w.Since = st.now.Store.UnixMicro()
		w.Inherited = max(w.Inherited, old.Retention)
	}
	if w != old {
		data, _ := json.Marshal(w)                                                           // It cannot fail.
		_ = commit(ctx, s.store, sysrecord.BackupWriter.Put(values[0].Record.Version, data)) // After a failure, it protects more.
	}
	return w, nil
}

// line holds the files of one store id, oldest first, and decides which may be deleted.
type line struct {
	entries  []archive.Entry
	own      map[uint32]bool // by tag
	writer   writer
	ancestry backup.Ancestry
	now      time.Time // store time
}

// mayBeFromAncestor reports whether a file may be from the store whose line a restore has continued.
func (l *line) mayBeFromAncestor(e archive.Entry) bool {
	return l.ancestry.Line != "" && e.StoreTime < l.ancestry.Restored
}

// isProtected reports whether a file is the source of the latest restore, was taken between that source and the restore,
// or is within an earlier writer's retention.
func (l *line) isProtected(e archive.Entry) bool {
	precedesSource := slices.ContainsFunc(l.entries, func(later archive.Entry) bool {
		return !later.Partial && e.StoreTime < later.StoreTime && later.StoreTime <= l.ancestry.Taken
	})
	isInherited := l.own[e.Tag] && e.StoreTime < l.writer.Since && l.now.Sub(time.UnixMicro(e.StoreTime)) < l.writer.Inherited
	return isInherited || e.StoreTime < l.ancestry.Restored && !precedesSource
}

// surplus returns the files beyond a verified backup and its keep-1 predecessors. It neither counts nor returns newer
// backups, so concurrent uploaders leave a verified one.
func (l *line) surplus(verified archive.Entry, keep int, isFull bool) (names []string, _ error) {
	if !slices.ContainsFunc(l.entries, func(e archive.Entry) bool { return e.Name == verified.Name }) {
		return nil, nil
	}
	kept := 1
	for _, e := range slices.Backward(l.entries) {
		isOlder := e.StoreTime < verified.StoreTime
		switch {
		case e.Partial:
			if isOlder || isFull && l.own[e.Tag] {
				names = append(names, e.Name)
			}
		case !l.own[e.Tag] && !l.mayBeFromAncestor(e):
			return nil, fmt.Errorf("%w: this store has no record of writing %s; give each cluster a new --backup-to", errSharedLocation, e.Name)
		case !isOlder:
		case kept < keep:
			kept++
		case !l.isProtected(e):
			names = append(names, e.Name)
		}
	}
	return names, nil
}

// prune deletes the backups beyond Keep. If the destination is full, it makes room for one more, but keeps st.Last.
func (s *scheduler) prune(ctx context.Context, st *state, isFull bool) error {
	current, err := load(ctx, s.store)
	if err != nil || current.restoring {
		return err
	}
	l := &line{ancestry: current.ancestry, now: current.now.Store, own: map[uint32]bool{}}
	if l.writer, err = s.takeOver(ctx, current); err != nil {
		return err
	}
	if l.entries, err = archive.ListWithPartial(ctx, s.cfg.Folder); err != nil {
		return err
	}
	tags, _, err := s.files.load(ctx)
	if err != nil {
		return err
	}
	for _, tag := range tags {
		l.own[tag] = true
	}
	verified, _ := archive.ParseName(st.Last)
	l.entries, _ = s.selectLine(l.entries, backup.LineQuery{Line: verified.Store, Limit: l.now.Add(backup.MaxNameLead).UnixMicro()})
	keep := s.cfg.Keep
	if isFull {
		keep--
	}
	names, err := l.surplus(verified, keep, isFull)
	for _, name := range names {
		if err := archive.Delete(ctx, s.cfg.Folder, name); err != nil {
			return err
		}
		s.log.Info().Str("file", name).Msg("deleted an old backup")
	}
	return err
}
