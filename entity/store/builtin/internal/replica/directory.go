package replica

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/meshnode/meshnode/entity/store/builtin/internal/kv"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/redo"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/roster"
	"github.com/meshnode/meshnode/entity/store/builtin/internal/state"
	"github.com/meshnode/meshnode/internal/disk"
)

// Errors of Open, besides disk.ErrCorrupt, state.ErrUnreadable and those of the file system.
var (
	// ErrEmpty means that the directory holds no replica.
	ErrEmpty = errors.New("the directory holds no replica")
	// ErrCopied means that the directory is not the original. It may lack votes and entries that the
	// original has acknowledged.
	ErrCopied = errors.New("the directory is a copy")
	// ErrSuperseded means that Retire was called.
	ErrSuperseded = errors.New("its copy predates a forced recovery; the leader replaces it when it needs this node")
)

// The files of a directory.
const (
	logFile      = "redo.log"
	nextLogFile  = "redo.next" // see rotation
	stateFile    = "state.db"
	snapshotFile = "snapshot.db" // a snapshot that is being received
	compactFile  = "compact.db"  // the result of a compaction in progress
	ballastFile  = "ballast"     // see space
	retiredFile  = "RETIRED"     // the Group that has superseded the other files, in JSON
)

// SalvageFile is the temporary database of a salvage.
const SalvageFile = "salvage.db"

// Group identifies a Raft group. A forced recovery keeps Store and raises Epoch.
type Group struct {
	Store uint64 `json:"store"`
	Epoch uint64 `json:"epoch"`
}

type Identity struct {
	Group
	ID uint64 `json:"id"`
}

// logHead is the first record of the log, in JSON. Each later one is a raftpb.Message that holds the
// hard state and new entries. An entry replaces those with the same or a greater index.
type logHead struct {
	Identity
	Node string `json:"node"`
	// Base is the index that precedes the entries. The state must have applied it.
	Base uint64 `json:"base"`
	// Format is state.Counters.Format, for Peek.
	Format int `json:"format,omitempty"`
	// Bootstrapping is set by Bootstrap: Open must make this replica the only voter before it runs.
	Bootstrapping bool `json:"bootstrapping,omitempty"`
}

// checkpoint is the metadata of the state database, in JSON. It is saved atomically with the state,
// so Applied is the recovery point.
type checkpoint struct {
	Store   uint64        `json:"store"`
	Applied uint64        `json:"applied"`
	Term    uint64        `json:"term"` // of the entry at Applied
	Config  roster.Config `json:"config"`
	// Writable means that a write was applied in this epoch. From then on, the group accepts writes
	// even with fewer than Config.Replicas voters.
	Writable bool `json:"writable"`
	state.Counters
}

func mustMarshal(v any) []byte {
	b, err := json.Marshal(v)
	if err != nil {
		panic(err) // the types of this package always encode
	}
	return b
}

func (c *Config) path(name string) string { return filepath.Join(c.Dir, name) }

// contents is the recovered log and state of a directory.
//
// Invariant: entries follow applied.Applied without a gap.
type contents struct {
	head    logHead
	hard    *raftpb.HardState
	entries []*raftpb.Entry
	torn    int // bytes
	db      *kv.DB
	applied checkpoint
}

// load reads and verifies a directory. If the log is a copy or has a corrupt tail, it returns an error
// and also the contents, which a forced recovery can use. The caller must close their database.
func load(cfg *Config) (*contents, error) {
	log, logErr := redo.Read(cfg.FS, cfg.path(logFile))
	if errors.Is(logErr, fs.ErrNotExist) {
		names, err := cfg.FS.List(cfg.Dir)
		if slices.Contains(names, stateFile) {
			err = fmt.Errorf("%s: %w: the file is missing", cfg.path(logFile), disk.ErrCorrupt)
		}
		return nil, cmp.Or(err, ErrEmpty)
	}
	c := &contents{hard: new(raftpb.HardState), torn: log.Torn}
	if err := c.parse(log.Records); err != nil {
		return nil, cmp.Or(logErr, fmt.Errorf("%s: %w: %w", cfg.path(logFile), disk.ErrCorrupt, err))
	}
	db, meta, err := kv.Open(cfg.FS, cfg.path(stateFile))
	if err != nil {
		return nil, err
	}
	c.db = db
	mismatch := meta != nil && (json.Unmarshal(meta, &c.applied) != nil || c.applied.Store != c.head.Store)
	if mismatch || c.applied.Applied < c.head.Base {
		_ = db.Close()
		return nil, fmt.Errorf("%s: %w: it is missing, or does not match the log", cfg.path(stateFile), disk.ErrCorrupt)
	}
	if err := c.applied.CheckFormat(cfg.Format); err != nil {
		_ = db.Close()
		return nil, err
	}
	c.dropApplied()
	switch {
	case logErr == nil && c.head.Node != cfg.Node:
		logErr = fmt.Errorf("%w: it belongs to the node %s", ErrCopied, c.head.Node)
	case log.Copied:
		logErr = fmt.Errorf("%w: %s was copied, moved or restored", ErrCopied, cfg.path(logFile))
	}
	return c, logErr
}

// Retire records that a newer group has superseded the directory's replica, which then never runs again.
func Retire(cfg *Config, by Group) error {
	return disk.WriteFile(cfg.FS, cfg.path(retiredFile), mustMarshal(by))
}

// Peek returns the latest group that the directory knows, without verifying its state. The group is zero
// if the directory is empty or the log is unreadable. It fails only with redo.ErrFormat or state.ErrUnreadable.
func Peek(cfg *Config) (Group, error) {
	group, err := peekLog(cfg)
	if text, missing := disk.ReadFile(cfg.FS, cfg.path(retiredFile)); missing == nil {
		_ = json.Unmarshal(text, &group) // a damaged file still retires the replica
	}
	return group, err
}

func peekLog(cfg *Config) (Group, error) {
	log, err := redo.Read(cfg.FS, cfg.path(logFile))
	if errors.Is(err, redo.ErrFormat) {
		return Group{}, err
	}
	var c contents
	_ = c.parse(log.Records) // Open reports any damage
	needs := state.Counters{Format: c.head.Format}
	for _, e := range c.entries {
		p, _ := parseProposal(e)
		needs.Format = max(needs.Format, state.UpgradeOf(p.request))
	}
	return c.head.Group, needs.CheckFormat(cfg.Format)
}

func (c *contents) parse(records [][]byte) error {
	if len(records) == 0 || json.Unmarshal(records[0], &c.head) != nil {
		return errors.New("it names no replica")
	}
	for _, record := range records[1:] {
		var m raftpb.Message
		if err := proto.Unmarshal(record, &m); err != nil {
			return err
		}
		c.hard = &raftpb.HardState{Term: m.Term, Vote: m.Vote, Commit: m.Commit}
		if len(m.Entries) == 0 {
			continue
		}
		position := m.Entries[0].GetIndex() - c.head.Base - 1
		if position > uint64(len(c.entries)) {
			return errors.New("entries are missing")
		}
		c.entries = append(c.entries[:position], m.Entries...)
	}
	return nil
}

// dropApplied drops the entries that the state has applied. If the log does not contain the last of
// them, the state is a snapshot whose installation was interrupted, and it replaces the whole log.
func (c *contents) dropApplied() {
	n := c.applied.Applied - c.head.Base
	containsLast := n == 0 || (n <= uint64(len(c.entries)) && c.entries[n-1].GetTerm() == c.applied.Term)
	if !containsLast {
		c.entries = nil
	} else {
		c.entries = c.entries[n:]
	}
	c.head.Base = c.applied.Applied
	c.hard.Commit = new(min(max(c.hard.GetCommit(), c.head.Base), c.head.Base+uint64(len(c.entries))))
}

func logRecord(hard *raftpb.HardState, entries []*raftpb.Entry) []byte {
	b, err := proto.Marshal(&raftpb.Message{Term: hard.Term, Vote: hard.Vote, Commit: hard.Commit, Entries: entries})
	if err != nil {
		panic(err) // the message has no required fields
	}
	return b
}

// createLog atomically replaces the log.
func createLog(cfg *Config, head logHead, hard *raftpb.HardState, entries []*raftpb.Entry) (*redo.Log, error) {
	head.Node = cfg.Node
	return redo.Create(cfg.FS, cfg.path(logFile), mustMarshal(head), logRecord(hard, entries))
}

// Join empties the directory and assigns it to a new learner. The files of another group stay, with
// the suffix ".old", because they may have writes that a forced recovery has lost.
func Join(cfg *Config, id Identity) error {
	old, err := peekLog(cfg)
	if err != nil {
		return err
	}
	keepOld := old.Store != 0 && old != id.Group
	if keepOld {
		cfg.Log.Warn().Str("dir", cfg.Dir).
			Msg("keeping the files from before the store's recovery as *.old; delete them when they are not needed")
	}
	for _, name := range []string{stateFile, logFile} { // state first: a state file without a log counts as corruption
		if keepOld {
			err = cfg.FS.Rename(cfg.path(name), cfg.path(name+".old"))
		} else {
			err = cfg.FS.Remove(cfg.path(name))
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := cfg.FS.SyncDir(cfg.Dir); err != nil {
			return err
		}
	}
	log, err := createLog(cfg, logHead{Identity: id}, new(raftpb.HardState), nil)
	if err != nil {
		return err
	}
	if err := log.Close(); err != nil || !cfg.FS.Exists(cfg.path(retiredFile)) {
		return err
	}
	return cmp.Or(cfg.FS.Remove(cfg.path(retiredFile)), cfg.FS.SyncDir(cfg.Dir))
}

// Bootstrap atomically assigns the directory to the only voter of a new group. The group starts with
// the directory's data, including entries not known to be committed, which may have been acknowledged.
// An empty directory starts with the requests in first.
func Bootstrap(cfg *Config, id Identity, first ...state.Request) error {
	c, err := load(cfg)
	switch {
	case errors.Is(err, ErrEmpty):
		c = &contents{hard: new(raftpb.HardState)}
		for i, req := range first {
			now, _ := cfg.Clock.Now()
			write := &call{data: append(make([]byte, proposalHeader), req.Encode()...)}
			c.entries = append(c.entries, new(calls).stamp(write, 0, now))
			c.entries[i].Index = new(uint64(i + 1))
		}
	case c == nil:
		return err
	default:
		if err := c.db.Close(); err != nil {
			return err
		}
	}
	log, err := createLog(cfg, logHead{Identity: id, Base: c.head.Base, Bootstrapping: true}, c.hard, c.entries)
	if err != nil {
		return err
	}
	return log.Close()
}

// finishBootstrap applies all entries, and saves a configuration with this replica alone. It may run
// again after a crash.
func (c *contents) finishBootstrap(cfg *Config) error {
	machine := state.Machine{DB: c.db, Counters: c.applied.Counters}
	for _, e := range c.entries {
		if p, ok := parseProposal(e); ok {
			if _, err := machine.Apply(p.request, p.time, cfg.Format); err != nil {
				return err
			}
		}
	}

	index := c.applied.Applied + uint64(len(c.entries)) + 1
	term := c.hard.GetTerm() + 1
	self := roster.Member{ID: c.head.ID, Node: cfg.Node, Zone: cfg.Zone, Voter: true}
	c.applied = checkpoint{
		Store:    c.head.Store,
		Applied:  index,
		Term:     term,
		Counters: machine.Counters,
		Config:   roster.Config{Index: index, Members: []roster.Member{self}},
	}
	c.head.Base = index
	c.head.Bootstrapping = false
	c.hard = &raftpb.HardState{Term: &term, Commit: &index}
	c.entries = nil
	return c.db.Checkpoint(mustMarshal(c.applied), c.applied.Now)
}

// status describes the contents without starting a replica.
func (c *contents) status() *Status {
	s := &Status{
		Identity:  c.head.Identity,
		Term:      c.hard.GetTerm(),
		Config:    c.applied.Config,
		Bytes:     c.db.Size(),
		Applied:   c.applied.Applied,
		Last:      c.applied.Applied,
		LastTerm:  c.applied.Term,
		LastWrite: c.applied.Now,
	}
	if err := c.db.Damage().Err; err != nil {
		s.Damage = err.Error()
	}
	for _, e := range c.entries {
		s.Last = e.GetIndex()
		s.LastTerm = e.GetTerm()
		if p, ok := parseProposal(e); ok {
			s.LastWrite = max(s.LastWrite, p.time)
		}
	}
	return s
}
