package autobackup

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/meshnode/meshnode/entity/internal/cmd/archive"
	"github.com/meshnode/meshnode/entity/internal/kernel/schedule"
	"github.com/meshnode/meshnode/entity/internal/storage/backup"
	"github.com/meshnode/meshnode/entity/internal/storage/storeclient"
	"github.com/meshnode/meshnode/entity/internal/storage/sysrecord"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/node/admin"
)

const storeTimeout = 10 * time.Second

// instant is a reading of both of the store's clocks.
type instant struct {
	Store time.Time `json:"store"`
	Wall  time.Time `json:"wall"`
}

// since returns the longer of both intervals: store time omits most of a long stop, and wall time can go back.
func (i instant) since(earlier instant) time.Duration {
	return max(i.Store.Sub(earlier.Store), i.Wall.Sub(earlier.Wall), 0)
}

// record is what the nodes share through the store.
//
// Invariant: Began is when Last began. Without Last, it is when the schedule began or last found the store empty,
// or when the backup began that has gone missing.
type record struct {
	Began instant `json:"began"`
	Last  string  `json:"last,omitempty"`
	Bytes int64   `json:"bytes,omitempty"`
	Error string  `json:"error,omitempty"`
	Full  bool    `json:"full,omitempty"` // Error is a lack of space
	// Recipients lists the public keys of Last: "[]" if there are none, and "" if release 0.4 wrote the record.
	Recipients string `json:"recipients,omitempty"`
	// To is the location of Last, and ListError says why that cannot be listed now.
	To        string `json:"to,omitempty"`
	ListError string `json:"list_error,omitempty"`
}

// state is one read of the store. Invariant: version is 0 if it had no record.
type state struct {
	record
	version   store.Version
	now       instant
	restoring bool
	ancestry  backup.Ancestry
	read      time.Time // on this node's monotonic clock
}

func load(ctx context.Context, s store.Store) (*state, error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	values, err := sysrecord.Load(ctx, s, sysrecord.LastBackup, sysrecord.Clock, sysrecord.RestoreMarker, sysrecord.Ancestry)
	if err != nil {
		return nil, err
	}
	now := values[0].Now
	st := &state{
		version:   values[0].Record.Version,
		now:       instant{Store: now, Wall: now.Add(storeclient.ParseClock(&values[1].Record).Offset)},
		restoring: values[2].Record.Version != 0,
		ancestry:  backup.ParseAncestry(&values[3].Record),
		read:      time.Now(),
	}
	if json.Unmarshal(values[0].Record.State, &st.record) != nil {
		st.record = record{Began: st.now}
	}
	return st, nil
}

// save fails with store.ErrConflict if another node or a restore has changed the record since st was read.
func (st *state) save(ctx context.Context, s store.Store) error {
	data, err := json.Marshal(st.record)
	if err != nil {
		return err
	}
	return commit(ctx, s, sysrecord.LastBackup.Put(st.version, data))
}

func commit(ctx context.Context, s store.Store, txn store.Txn) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	outcomes, err := s.Commit(ctx, []store.Txn{txn})
	if err != nil {
		return err
	}
	return outcomes[0].Err
}

// age keeps growing while the store cannot be read.
func (st *state) age() time.Duration { return st.now.since(st.Began) + time.Since(st.read) }

// ageAtTick returns the age that the last backup has at the nth tick after it.
func (st *state) ageAtTick(periodic string, n int) time.Duration {
	tick := st.Began.Wall
	for range n {
		if next, err := schedule.Next(periodic, tick, tick); err == nil { // ParseSchedule has checked it
			tick = next
		}
	}
	return tick.Sub(st.Began.Wall)
}

func (st *state) status(cfg *Config) *admin.BackupStatus {
	last, _ := archive.ParseName(st.Last)
	return &admin.BackupStatus{
		To:          cfg.Folder.Path(""),
		Schedule:    cfg.Schedule.text,
		Keep:        cfg.Keep,
		Encrypted:   last.Encrypted,
		Last:        st.Last,
		Bytes:       st.Bytes,
		Age:         st.age().Round(time.Millisecond).Seconds(),
		MaxAge:      max(st.ageAtTick(cfg.Schedule.periodic, 2), 2*retryInterval).Seconds(),
		Error:       cmp.Or(st.Error, st.ListError),
		Full:        st.Full,
		KeysChanged: st.keysChanged(cfg),
	}
}

// isDue reports whether the schedule or a change of the keys calls for a backup.
func (st *state) isDue(cfg *Config) bool {
	return st.Last == "" || st.untilTick(cfg) <= 0 || st.keysChanged(cfg)
}

// keysChanged is false for a record of 0.4. Otherwise an upgrade would cause a backup, which could prune the last one before it.
func (st *state) keysChanged(cfg *Config) bool {
	return st.Last != "" && st.Recipients != "" && st.Recipients != cfg.recipients()
}

func (st *state) untilTick(cfg *Config) time.Duration {
	return st.ageAtTick(cfg.Schedule.periodic, 1) - st.age()
}
