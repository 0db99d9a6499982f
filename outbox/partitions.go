package outbox

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/node"
)

// partitionManager makes the partitions that this node holds match those it owns. It fetches newly
// owned partitions from their holders, claims those that nobody holds, and hands the rest to their
// new owners. The methods of partition decide what comes next, and the partition manager does it.
//
// Invariant: at most one box holds a partition. The state stores ensure this. A state store that
// hands over a partition first marks it on disk, and cannot serve it from then on. A node claims a
// partition only after every known box has answered that it neither holds nor wants it.
type partitionManager struct {
	*shared
	node   *node.Node
	state  *statestore.Store
	sender *sender
	wakeup chan struct{} // holds a token if run should look again at once

	mu        sync.Mutex
	wanted    map[uint64]time.Time   // partitions owned but not held, and since when
	elsewhere map[uint64]whereAnswer // where others said in the latest round that they are; To has the partition
	silent    map[string]time.Time   // boxes that did not answer the latest round, and since when they do not answer
	known     map[string]bool        // nodes that have boxes, as stored in the state store; false: abandoned

	noting sync.Mutex // held while known is written
}

const (
	askTimeout    = 2 * time.Second
	roundPause    = 50 * time.Millisecond // between rounds while partitions are missing; doubles up to roundPauseMax
	roundPauseMax = time.Second
	sweepEvery    = 5 * time.Second
)

// newPartitionManager checks that the directory belongs to the node, and returns the manager of its
// partitions.
func newPartitionManager(b *shared, n *node.Node, state *statestore.Store, s *sender) (*partitionManager, error) {
	m := &partitionManager{shared: b, node: n, state: state, sender: s, wakeup: make(chan struct{}, 1), wanted: map[uint64]time.Time{}}
	if err := m.checkDirectory(); err != nil {
		return nil, err
	}
	return m, m.readKnown()
}

// start begins to serve other boxes and to follow the table of the node.
func (m *partitionManager) start() {
	whereMethod.Handle(m.node, m.serveWhere)
	fetchMethod.Handle(m.node, m.serveFetch)
	refuseMethod.Handle(m.node, m.serveRefuse)
	m.node.OnOwnership("mesh", m.changed)
	m.tasks.Go(m.run)
}

// waitHeld waits up to arrivalWait for a partition that this node owns to arrive.
func (m *partitionManager) waitHeld(ctx context.Context, p uint64) {
	if ownerOf(m.node, p) != m.node.Name() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, arrivalWait)
	defer cancel()
	waitUntil(ctx, func() bool { _, ok := m.state.Holds(p); return ok })
}

// arrivalWait is short. Otherwise, while a holder is down, calls for its partitions would take up
// the capacity of other calls.
const arrivalWait = 250 * time.Millisecond

// missing returns the partitions that this node owns but does not hold.
func (m *partitionManager) missing() []uint64 {
	var missing []uint64
	for _, p := range m.services.ownedBy(m.node) {
		if _, ok := m.state.Holds(p); !ok {
			missing = append(missing, p)
		}
	}
	return missing
}

// wake makes run look at once at what has changed.
func (m *partitionManager) wake() {
	select {
	case m.wakeup <- struct{}{}:
	default:
	}
}

// run fetches and claims partitions until the box closes.
func (m *partitionManager) run() {
	pause, reconciled := roundPause, false
	sweep := time.NewTicker(sweepEvery)
	defer sweep.Stop()
	for {
		changed := m.node.Changed()
		ready, _ := m.node.Ready()
		begun := m.sender.begin(ready)
		m.sweep()
		reconciled = reconciled || m.reconcile()
		missing := m.want(m.missing())
		if len(missing) > 0 && m.round(missing) {
			pause = roundPause
			continue
		}
		var again <-chan time.Time
		if len(missing) > 0 || !begun {
			again, pause = time.After(pause), min(2*pause, roundPauseMax)
		}
		select {
		case <-m.wakeup:
			pause = roundPause
		case <-changed: // perhaps the table of one service alone
			pause = roundPause
		case <-again:
		case <-sweep.C:
		case <-m.ctx.Done():
			return
		}
	}
}

// want records which partitions this node is looking for, before it asks others. Two nodes that
// look for the same partition thus learn of each other.
func (m *partitionManager) want(missing []uint64) []uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	next := make(map[uint64]time.Time, len(missing))
	for _, p := range missing {
		next[p] = now
		if since, ok := m.wanted[p]; ok {
			next[p] = since
		}
	}
	m.wanted = next
	return missing
}

// partition returns what this box knows of a partition by itself.
func (m *partitionManager) partition(p uint64) partition {
	after := m.cfg.Orphans.ServeAfter
	m.mu.Lock() // for both look-ups: a claimed partition is wanted until the state store has it
	defer m.mu.Unlock()
	h, _ := m.state.Where(p)
	since, wanted := m.wanted[p]
	late := wanted && after > 0 && time.Since(since) >= after
	return partition{Holding: h, wanted: wanted, orphan: late && ownerOf(m.node, p) == m.node.Name()}
}

// round takes the next steps for the partitions that this node owns but does not hold. It reports
// whether it made progress.
func (m *partitionManager) round(missing []uint64) (progress bool) {
	steps := map[step][]uint64{}
	for _, p := range missing {
		d := m.partition(p).onMissing()
		steps[d.step] = append(steps[d.step], p)
	}
	back := make([]bool, len(steps[stepRecall]))
	each(steps[stepRecall], func(i int, p uint64) { back[i] = m.recall(m.ctx, p) })
	progress = slices.Contains(back, true)
	if len(steps[stepAsk]) == 0 {
		return progress
	}
	found := m.ask(steps[stepAsk])
	m.remember(found)
	fetch, claim := map[string][]uint64{}, map[doubt][]uint64{}
	for _, p := range steps[stepAsk] {
		switch d := m.partition(p).onAnswers(found.about(p)); d.step {
		case stepFetch:
			for _, name := range d.from {
				fetch[name] = append(fetch[name], p)
			}
		case stepClaim:
			claim[d.doubt] = append(claim[d.doubt], p)
		}
	}
	for name, parts := range fetch {
		progress = m.fetch(name, parts) || progress
	}
	for d, parts := range claim {
		progress = m.claim(parts, d, found.silent) || progress
	}
	return progress
}

// claimBatch is how many partitions are claimed at once. Calls wait meanwhile.
const claimBatch = 8192

// claim makes this node the holder of partitions, with an empty state. It reports whether that is
// on disk.
func (m *partitionManager) claim(parts []uint64, d doubt, silent []string) bool {
	epoch := uint64(1)
	if d != doubtNone {
		epoch = uint64(time.Now().UnixMilli()) // higher than any epoch that a missing box can have reached
	}
	for some := range slices.Chunk(parts, claimBatch) {
		if err := m.state.Claim(m.ctx, some, epoch); err != nil {
			m.cfg.Logger.Error().Err(err).Msg("partitions cannot be claimed")
			return false
		}
	}
	if d == doubtSilent {
		m.count(func(c *Counts) { c.OrphansServed += uint64(len(parts)) })
		m.cfg.Logger.Warn().Int("partitions", len(parts)).Strs("silent", silent).
			Msg("serving partitions whose holder may be one that does not answer: what it alone knows is lost")
	}
	return true
}
