package simhook

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/disk"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/transport"
)

// Hooks are passed to a node by the simulator. A nil *Hooks changes nothing.
type Hooks struct {
	// Tables, if not nil, creates the tables for all nodes, which otherwise create their own.
	Tables *Tables
	// Published, if not nil, is called before the node uses a new view, with the cluster-wide tables,
	// which may be the same. It must use the node only to read its tables.
	Published func(old, next *router.Table)
	// Panicked, if not nil, is called when the node has recovered a panic of the application's code, which where describes.
	Panicked func(where, text string, stack []byte)
	// SecretSet, if not nil, is called with each value that SetSecret has accepted.
	SecretSet func(secret string)
	// Disk, if not nil, replaces the operating system's file system for the built-in store.
	Disk disk.FS
	// Skew, if not nil, returns how far the node's wall clock is ahead. Monotonic time is not affected.
	Skew func() time.Duration
	// ClusterVersion, if not 0, replaces clusterversion.Newest.
	ClusterVersion int
	// StoreRealLimits gives the built-in store the memtable and the log that it has on a real disk.
	StoreRealLimits bool
	// ScrubInterval, if not 0, replaces the day between the scrubs of the built-in store.
	ScrubInterval time.Duration
	// Faults gives the node's entity hosts the option entity.Faults.
	Faults bool
	// Process is the simulator's record of the node's process, by which a sim.Dependency recognizes its caller.
	Process any
}

// NewestVersion returns the newest cluster version that the node supports.
func (h *Hooks) NewestVersion() int {
	if h == nil || h.ClusterVersion == 0 {
		return clusterversion.Newest
	}
	return h.ClusterVersion
}

// Wall reads the node's wall clock. The result has no monotonic reading.
func (h *Hooks) Wall() time.Time {
	if h == nil || h.Skew == nil {
		return time.Now().Round(0)
	}
	return time.Now().Round(0).Add(h.Skew())
}

// With returns the same table as old.With(members), possibly a shared one. It may compute its owners only when they are needed.
func (h *Hooks) With(old *router.Table, members []router.Member) (*router.Table, error) {
	if h == nil || h.Tables == nil {
		return old.WithLazy(members)
	}
	return h.Tables.With(old, members)
}

func (h *Hooks) Publish(old, next *router.Table) {
	if h != nil && h.Published != nil {
		h.Published(old, next)
	}
}

// NoteSecret calls SecretSet, if there is one.
func (h *Hooks) NoteSecret(secret string) {
	if h != nil && h.SecretSet != nil {
		h.SecretSet(secret)
	}
}

// Accounts reports whether nodes should record which partitions each table change moved.
func (h *Hooks) Accounts() bool { return h == nil || h.Tables == nil || !h.Tables.later.Load() }

// Diff returns the same moves as next.Diff(old). The caller must not change them.
func (h *Hooks) Diff(old, next *router.Table) (router.Moves, error) {
	if h == nil || h.Tables == nil {
		return next.Diff(old)
	}
	return h.Tables.Diff(old, next)
}

// Network is the transport.Network of a simulated node. It carries the simulator's settings to the
// node, so that they need no place in the public node.Config.
type Network struct {
	transport.Network
	Seed  uint64 // of the node's random sources; 0: the current time
	Hooks *Hooks // may be nil
}

// Unwrap splits network into its simulator settings and the plain network. If it carries no seed,
// the returned Seed is the current time.
func Unwrap(network transport.Network) (Network, transport.Network) {
	sim, ok := network.(Network)
	if ok {
		network = sim.Network
	}
	if sim.Seed == 0 {
		sim.Seed = uint64(time.Now().UnixNano())
	}
	return sim, network
}

// Tables caches ownership tables for all nodes of a simulation. A table is a pure function of the
// members and the parameters, so sharing saves time and memory but changes nothing else.
//
// Invariant: tables holds the latest keepTables tables by fingerprint. moves holds the latest
// keepMoves differences by the fingerprints of both tables.
type Tables struct {
	later atomic.Bool

	mu     sync.Mutex
	tables map[router.Fingerprint]*router.Table
	order  []router.Fingerprint
	moves  map[change]router.Moves
	recent []change

	made, asked int
}

type change struct{ from, to router.Fingerprint }

const (
	keepTables = 1024
	keepMoves  = 1024
)

func NewTables() *Tables {
	return &Tables{tables: map[router.Fingerprint]*router.Table{}, moves: map[change]router.Moves{}}
}

// Later makes new tables compute their owners lazily, and makes Hooks.Accounts false. Use it for
// large clusters, in which each node sees a different member set during a join.
func (t *Tables) Later() { t.later.Store(true) }

// With returns the same table as old.With(members).
func (t *Tables) With(old *router.Table, members []router.Member) (*router.Table, error) {
	fp, err := router.FingerprintOf(members, old.Params())
	if err != nil {
		return nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asked++
	if table := t.tables[fp]; table != nil {
		return table, nil
	}
	make := old.With
	if t.later.Load() {
		make = old.WithLazy
	}
	table, err := make(members)
	if err != nil {
		return nil, err
	}
	t.made++
	t.tables[fp] = table
	if t.order = append(t.order, fp); len(t.order) > keepTables {
		delete(t.tables, t.order[0])
		t.order = t.order[1:]
	}
	return table, nil
}

// Diff returns the same moves as next.Diff(old). The moves are shared, so the caller must not
// change them.
func (t *Tables) Diff(old, next *router.Table) (router.Moves, error) {
	key := change{old.Fingerprint(), next.Fingerprint()}
	t.mu.Lock()
	defer t.mu.Unlock()
	if moves, ok := t.moves[key]; ok {
		return moves, nil
	}
	moves, err := next.Diff(old)
	if err != nil {
		return nil, err
	}
	t.moves[key] = moves
	if t.recent = append(t.recent, key); len(t.recent) > keepMoves {
		delete(t.moves, t.recent[0])
		t.recent = t.recent[1:]
	}
	return moves, nil
}

// Counts returns how many tables were requested, and how many of these had to be created.
func (t *Tables) Counts() (asked, made int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.asked, t.made
}

func (h *Hooks) FileSystem() disk.FS {
	if h == nil || h.Disk == nil {
		return disk.System()
	}
	return h.Disk
}
