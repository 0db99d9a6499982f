package replica

import (
	"cmp"
	"encoding/json"
	"errors"

	"go.etcd.io/raft/v3/raftpb"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/redo"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
)

// Remains is what is left of a stopped replica: its file, and its log replayed in memory. It is immutable.
type Remains struct {
	*kv.DB
	Position Position
}

// Position says how recent some Remains are. The indexes are 0 if their checkpoint record is lost.
type Position struct {
	Group
	Saved     uint64 // the last entry in the file
	Applied   uint64 // the last entry in the memtable
	Term      uint64 // of that entry
	Committed bool   // that entry is known to be committed
	Last      uint64 // the last entry in the log, which exceeds Applied if an entry needs a damaged item
	LogLost   bool   // the log is damaged, so there may have been later entries
	Now       int64  // store time at Applied
	Format    int    // see state.Counters
	Unlocated bool   // see kv.ErrDigest
	Unproven  bool   // see kv.Damage
}

// IsCurrentFor reports whether p differs from newest only in the entries after that one's checkpoint.
func (p Position) IsCurrentFor(newest Position) bool {
	sameHistory := p.Group == newest.Group && (p.Committed || p.Term == newest.Term)
	return sameHistory && p.Applied > 0 && newest.Saved <= p.Applied && p.Applied <= newest.Applied
}

// OpenRemains reads a directory whose replica does not run. It changes no file. The caller must close the result.
func OpenRemains(cfg *Config) (*Remains, error) {
	db, meta, err := kv.OpenDamaged(cfg.FS, cfg.path(stateFile))
	if err != nil {
		return nil, err
	}
	log, logErr := redo.Read(cfg.FS, cfg.path(logFile))
	c := &contents{hard: new(raftpb.HardState)}
	logErr = cmp.Or(c.parse(log.Records), logErr)
	p := Position{Group: c.head.Group, Last: c.head.Base + uint64(len(c.entries)), LogLost: logErr != nil, Unlocated: errors.Is(db.Damage().Err, kv.ErrDigest)}
	if json.Unmarshal(meta, &c.applied) != nil || c.applied.Applied < c.head.Base {
		c.entries = nil
	} else {
		c.dropApplied()
	}
	if err := c.applied.CheckFormat(cfg.Format); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	p.Unproven = db.Damage().Unproven
	p.Store = cmp.Or(c.applied.Store, p.Store)
	p.Saved = c.applied.Applied
	p.Applied = p.Saved
	p.Term = c.applied.Term
	machine := state.Machine{DB: db, Counters: c.applied.Counters}
	for _, e := range c.entries { // Even one that is not known to be committed may have been acknowledged.
		if write, ok := parseProposal(e); ok {
			if machine.Try(write.request, write.time, nil) != nil {
				break
			}
			_, _ = machine.Apply(write.request, write.time, cfg.Format)
		}
		p.Applied = e.GetIndex()
		p.Term = e.GetTerm()
	}
	p.Committed = p.Applied <= c.hard.GetCommit()
	p.Now = machine.Now
	p.Format = max(machine.Format, c.head.Format, state.BaseFormat)
	return &Remains{DB: db, Position: p}, nil
}
