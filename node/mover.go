package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/internal/repeats"
)

// DefaultHandoverTime is how long the state of a partition may take to arrive.
const DefaultHandoverTime = 10 * time.Second

// Handover says how the state that a program keeps for the keys of a service moves with them. State
// moves by partition: rpc.Info.Partition is that of a key. Functions run for several partitions at
// the same time, but for one partition only one of them runs, and no call meanwhile. If a function
// panics, that is logged, and counts as an error.
type Handover struct {
	// Export writes the state of a partition, for the node that gains it. If it fails, that node
	// begins without the state. If w fails, Export returns that error, and may run again. Calls
	// that were cut short may still run beside it, so lock what it reads.
	Export func(partition uint32, w io.Writer) error
	// Import takes over a partition that this node has gained. Calls in it wait until Import has
	// returned. It replaces whatever is left here of the partition. If a.State fails while it is
	// read, Import returns that error, and runs again. An error of its own is logged, and the
	// partition is served all the same. So it is if Import has not returned after Within.
	Import func(a *Arrival) error
	// Drop forgets a partition. The node that gained it has its state now, or has begun without it.
	// May be nil.
	Drop func(partition uint32)
	// Interrupt runs before Export if calls in the partition were cut short. It can make them
	// return, so that Export finds the state at rest. The node waits for it at most an eighth of
	// Within. May be nil.
	Interrupt func(partition uint32)
	// Within is how long state may take to arrive. After that, the node begins without it. Calls
	// that still run in a lost partition after three quarters of that time are cut short: their
	// callers get Unavailable. 0: DefaultHandoverTime.
	Within time.Duration
	// Takeovers lets next owners serve keys while their owner is gone and the tables do not say so
	// yet. They do so without its state, and what they have is lost if the owner turns out to be
	// alive. Otherwise calls wait until the tables have changed.
	Takeovers bool
	// Rate limits what this node sends, in bytes per second. 0: no limit.
	Rate int
}

// Arrival is a partition that a node begins to serve.
type Arrival struct {
	Gain
	// State reads what Export has written at From. It is nil if there is none. Import must not use
	// it after it has returned.
	State io.Reader
	// Err says why State is missing although there was some: From has crashed, its Export has
	// failed, or the state took too long. It is nil if nobody has served the partition before.
	Err error
}

// HandOver moves the state of a service with its keys. When this node loses a partition, the calls
// in it finish, and then Export runs. When it gains one, its calls wait for Import. So each call
// finds what the calls before it have left, on whatever node they ran. Call HandOver before Start,
// on all nodes that serve the service. It works for one service once.
//
// A partition whose node crashes loses its state: see Arrival.Err. Keep what must survive that
// elsewhere as well, and load it in Import.
//
// Streams by key end with Unavailable when their key moves.
func (n *Node) HandOver(service string, h Handover) error {
	switch {
	case !isService(service) || service == meshName:
		return fmt.Errorf("node: bad service name %.128q; want what precedes the last dot of a method's name", service)
	case h.Export == nil || h.Import == nil:
		return errors.New("node: a Handover needs Export and Import")
	case h.Within < 0 || h.Rate < 0:
		return errors.New("node: a Handover with a negative bound")
	}
	h.Within = cmp.Or(h.Within, DefaultHandoverTime)
	m := &mover{
		Handover: h, gate: newGate(n.cfg.Table.Partitions, h.Takeovers), given: make(map[uint32]string), sent: make(map[uint32]receiver),
		exports: make(map[uint32]chan struct{}), drops: make(map[uint32]chan struct{}),
		fetches: make(map[*fetch]struct{}), repeats: repeats.Bound(n.log, 10),
	}
	n.routing.viewMu.Lock()
	m.keyspace = n.routing.spaceLocked(service)
	n.routing.viewMu.Unlock()
	if !m.keyspace.mover.CompareAndSwap(nil, m) {
		return fmt.Errorf("node: the state of %q has a Handover already", service)
	}
	n.serving.addGate(m.keyspace.id, m.gate)
	n.OnOwnership(service, m.changed, func(h *ownershipHook) { h.hold, h.arriving = m.Within, newArriving(m.gate) })
	return nil
}

// mover moves the state of one service.
//
// Invariant: a copy of a partition's state is here while stored has the partition. That is from
// when its gate opens until Drop or the next Import begins.
type mover struct {
	Handover
	keyspace *keyspace
	gate     *gate
	repeats  zerolog.Logger // for what may go wrong in thousands of partitions at once

	mu      sync.Mutex
	stored  bitset
	sent    map[uint32]receiver      // partitions exported since their last Import
	given   map[uint32]string        // partitions whose state another node has, with its name
	exports map[uint32]chan struct{} // partitions that are being exported; closed at the end
	drops   map[uint32]chan struct{} // the same for those that are being dropped
	fetches map[*fetch]struct{}      // that are under way
	fetched uint64                   // how many have begun
	paced   time.Time                // until when what was sent uses up Rate
}

// changed is the mover's ownership hook.
func (m *mover) changed(c OwnershipChange) {
	if len(c.Lost) > 0 {
		lost := make([]uint32, len(c.Lost))
		for i, move := range c.Lost {
			lost[i] = move.Partition
		}
		m.gate.shut(lost)
		time.AfterFunc(m.Within*3/4, func() { m.gate.forget(lost) })
	}
	if len(c.Gained) > 0 {
		m.gain(c.Gained)
	}
}

// gain brings the state of partitions here, and opens each as soon as it has come.
func (m *mover) gain(gains []Gain) {
	ctx, cancel := context.WithTimeout(m.keyspace.ctx, m.Within)
	defer cancel()
	began, self, from := time.Now(), m.keyspace.cfg.Name, make(map[string]*fetch)
	early := m.keyspace.cfg.Sim.Hooks.Planted().ServeUnfetched
	var here []Gain
	for _, g := range gains {
		if g.From == self || g.Fate != FateMoved && g.Fate != FateLeft {
			here = append(here, g)
			continue
		}
		if early {
			m.gate.open(g.Partition)
		}
		if from[g.From] == nil {
			from[g.From] = &fetch{mover: m, from: g.From, left: make(map[uint32]Gain)}
		}
		from[g.From].left[g.Partition] = g
	}
	var fetching sync.WaitGroup
	for _, f := range from {
		fetching.Go(func() { f.run(ctx) })
	}
	imports := m.newImporter(len(here))
	for _, g := range here {
		m.begin(ctx, imports, g)
	}
	imports.wait()
	fetching.Wait()
	m.keyspace.log.Info().Str("service", m.keyspace.service).Int("partitions", len(gains)).Int("moved", len(gains)-len(here)).
		Dur("took_ms", time.Since(began)).Msg("serving what was gained")
}

// begin opens a partition whose state is here, or nowhere.
func (m *mover) begin(ctx context.Context, imports *importer, g Gain) {
	self, to := m.keyspace.cfg.Name, m.givenTo(ctx, g.Partition)
	switch {
	case g.From == self && to == "":
		m.open(g.Partition)
		return
	case g.From == self: // nobody has heard that the next node had it
		g.From, g.Fate = to, FateCrashed
	}
	a := &Arrival{Gain: g}
	if g.Fate != FateNew {
		a.Err = fmt.Errorf("node %s had the state and is gone", g.From)
	}
	imports.run(a)
}

// open serves a partition whose state is here.
func (m *mover) open(p uint32) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.given, p)
	delete(m.sent, p)
	m.stored.add(p)
	m.gate.open(p)
}

// keeps reports whether a partition cannot be exported yet. Either the hook has yet to be told of
// its loss, or its state is still on its way here.
func (m *mover) keeps(p uint32) bool {
	has := m.keyspace.chain.moverHas(p)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.gate.isOpen(p) || has && !m.stored.contains(p)
}

// givenTo returns which node has taken a partition's state from here, if one has. It waits for the
// end of an export.
func (m *mover) givenTo(ctx context.Context, partition uint32) string {
	for {
		m.mu.Lock()
		to, export := m.given[partition], m.exports[partition]
		m.mu.Unlock()
		if export == nil || ctx.Err() != nil {
			return to
		}
		awaitAll(ctx, export)
	}
}

// gave records that another node has the state of partitions, and drops it here. Only news of a
// partition's latest export counts, because the partition may have come back since an earlier one.
func (m *mover) gave(to receiver, partitions []uint32) {
	for _, p := range partitions {
		if p < m.keyspace.cfg.Table.Partitions {
			m.drop(to.node, p, func() bool { return m.sent[p] == to && !m.gate.isOpen(p) })
		}
	}
}

// superseded drops what is left here of partitions that another node serves now. Something is left
// if their transfer has failed. It stays if it is still in use, or on its way back.
func (m *mover) superseded(by string, partitions []uint32) {
	for _, p := range partitions {
		m.drop(by, p, func() bool { return m.exports[p] == nil && !m.keyspace.chain.here(p) && m.gate.trySeal(p) })
	}
}

// drop records who has a partition and runs Drop, if may allows it. may runs with mu held.
func (m *mover) drop(to string, p uint32, may func() bool) {
	m.mu.Lock()
	first := false
	if may() {
		first, m.given[p] = m.given[p] == "", to
		delete(m.sent, p)
		m.stored.remove(p)
	}
	if !first || m.Drop == nil {
		m.mu.Unlock()
		return
	}
	ended := make(chan struct{})
	m.drops[p] = ended
	m.mu.Unlock()
	_ = m.keyspace.guarded("Drop of "+m.keyspace.service, func() error { m.Drop(p); return nil })
	m.mu.Lock()
	delete(m.drops, p)
	m.mu.Unlock()
	close(ended)
}

// take runs Import, after a Drop of the partition that may still run.
func (m *mover) take(a *Arrival) error {
	m.mu.Lock()
	dropped := m.drops[a.Partition]
	delete(m.sent, a.Partition)
	m.stored.remove(a.Partition)
	m.mu.Unlock()
	if dropped != nil {
		<-dropped
	}
	return m.Import(a)
}

// interrupt tells the program that the calls in a partition were cut short.
func (m *mover) interrupt(partition uint32) {
	if m.Interrupt == nil {
		return
	}
	ctx, cancel := context.WithTimeout(m.keyspace.ctx, m.Within/8)
	defer cancel()
	_ = m.keyspace.guardedUntil(ctx, "Interrupt of "+m.keyspace.service, func() error { m.Interrupt(partition); return nil })
}

// pace waits until this many more bytes may be sent.
func (m *mover) pace(ctx context.Context, bytes int) error {
	if m.Rate == 0 {
		return nil
	}
	m.mu.Lock()
	now := time.Now()
	if m.paced.Before(now) {
		m.paced = now
	}
	wait := m.paced.Sub(now)
	m.paced = m.paced.Add(time.Duration(float64(bytes) / float64(m.Rate) * float64(time.Second)))
	m.mu.Unlock()
	if !pause.For(ctx, wait) {
		return ctx.Err()
	}
	return nil
}

// addGate puts a gate before the calls of a service.
func (s *serving) addGate(service uint64, g *gate) {
	for {
		old := s.gates.Load()
		next := map[uint64]*gate{service: g}
		if old != nil {
			for id, other := range *old {
				next[id] = other
			}
		}
		if s.gates.CompareAndSwap(old, &next) {
			return
		}
	}
}

// Moving is state that is on its way to a node.
type Moving struct {
	From       string `json:"from"`
	Partitions int    `json:"partitions"` // that have yet to come
	Arrived    int    `json:"arrived"`
	Bytes      uint64 `json:"bytes"` // that have come
}

// moving returns what is on its way here of a service's state.
func (r *routing) moving(service uint64) (list []Moving) {
	for _, k := range r.allSpaces() {
		if m := k.mover.Load(); m != nil && k.id == service {
			m.mu.Lock()
			for f := range m.fetches {
				list = append(list, Moving{From: f.from, Partitions: int(f.waiting.Load()), Arrived: int(f.arrived.Load()), Bytes: f.bytes.Load()})
			}
			m.mu.Unlock()
		}
	}
	return list
}
