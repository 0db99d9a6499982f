//go:build process && linux

package fault

import (
	"cmp"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/tests/fixture"
)

// Schedule injects random faults in rounds. The faults of a round overlap, and have different victims. On a cluster with
// DiskMiB, most rounds also damage a voter's files.
//
// Invariant: between two rounds, every fault is repaired.
type Schedule struct {
	// BeforeRound, unless it is nil, can wait for the cluster to recover, and add a fault to the round.
	BeforeRound func(Target) (repair func())

	cluster *fixture.Cluster
	rand    *rand.Rand
	faults  shuffled
	damages shuffled
	damage  damage
}

// NewSchedule returns a schedule of those faults that apply to a cluster, which has at least three nodes.
func NewSchedule(c *fixture.Cluster, faults []Fault) *Schedule {
	s := &Schedule{cluster: c, rand: rand.New(rand.NewPCG(fixture.Seed(c.T), 0))}
	s.faults = newShuffled(c, faults)
	s.damages = newShuffled(c, s.damage.faults())
	if len(s.faults.faults) == 0 || len(c.Nodes()) < 3 {
		c.T.Fatal("a schedule needs three nodes, and a fault that applies to their cluster")
	}
	return s
}

// Duration returns how long a test injects faults: FAULT_SECONDS, or else 8 s in the short form, and long otherwise.
func Duration(long time.Duration) time.Duration {
	return cmp.Or(time.Duration(fixture.EnvUint("FAULT_SECONDS", 0))*time.Second, testkit.Size(8*time.Second, long))
}

// Run runs rounds for at least d, and until each fault has occurred. Their length grows with d.
func (s *Schedule) Run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end) || !s.faults.hasYieldedAll() || !s.damages.hasYieldedAll(); {
		repairs := s.beginRound()
		sleepUpTo(s.rand, min(d/4, 6*time.Second))
		for _, repair := range repairs {
			repair()
			sleepUpTo(s.rand, 300*time.Millisecond)
		}
		sleepUpTo(s.rand, min(d/8, 3*time.Second))
	}
	if hasSmallDisks(s.cluster) {
		s.cluster.AwaitVoters(s.damage.toBeRemoved...)
	}
}

func (s *Schedule) beginRound() (repairs []func()) {
	c := s.cluster
	victims := c.Nodes()
	s.rand.Shuffle(len(victims), func(i, j int) { victims[i], victims[j] = victims[j], victims[i] })
	extra := nothingToRepair
	if s.BeforeRound != nil {
		extra = s.BeforeRound(s.chooseTarget(victims, 0))
	}

	// Damage waits for a healthy store. Later, half of the rounds omit it, so that their faults hit a recovery.
	if hasSmallDisks(c) && (!s.damages.hasYieldedAll() || s.rand.IntN(2) == 0) {
		voters := c.AwaitVoters(s.damage.toBeRemoved...)
		repairs = append(repairs, inject(s.damages.take(s.rand, 1)[0], s.damage.chooseTarget(c, s.rand, voters)))
		voter := slices.Index(victims, c.Named(voters[s.rand.IntN(2)].Node)) // the leader, half of the time
		victims[0], victims[voter] = victims[voter], victims[0]
	}

	// The last two nodes are no victims, but the faults' peers. With three nodes, a round has only one fault.
	count := len(victims) - 2
	if s.faults.hasYieldedAll() { // Until then, full rounds keep a short run short.
		count = 1 + s.rand.IntN(count)
	}
	for i, f := range s.faults.take(s.rand, count) {
		repairs = append(repairs, inject(f, s.chooseTarget(victims, i)))
		sleepUpTo(s.rand, 300*time.Millisecond)
	}
	return append(repairs, extra)
}

func (s *Schedule) chooseTarget(nodes []*fixture.Node, victim int) Target {
	peer := len(nodes) - 1 - s.rand.IntN(2)
	delay := time.Duration(20+s.rand.IntN(380)) * time.Millisecond
	return Target{Cluster: s.cluster, Victim: nodes[victim], Peer: nodes[peer], Amount: delay, Rand: s.rand}
}

func inject(f Fault, t Target) (repair func()) {
	t.T.Logf("%s %s: %s, peer %s", time.Now().Format(time.TimeOnly), f.Name, t.Victim.Name, t.Peer.Name)
	return f.Inject(t)
}

// shuffled yields faults in random order, and each once before it repeats any.
type shuffled struct {
	faults []Fault
	taken  int
}

func newShuffled(c *fixture.Cluster, faults []Fault) shuffled {
	return shuffled{faults: slices.DeleteFunc(slices.Clone(faults), func(f Fault) bool { return !f.AppliesTo(c) })}
}

func (d *shuffled) hasYieldedAll() bool { return d.taken >= len(d.faults) }

// take returns up to count different faults.
func (d *shuffled) take(r *rand.Rand, count int) []Fault {
	next := d.taken % len(d.faults)
	if next == 0 {
		r.Shuffle(len(d.faults), func(i, j int) { d.faults[i], d.faults[j] = d.faults[j], d.faults[i] })
	}
	batch := d.faults[next:min(next+count, len(d.faults))]
	d.taken += len(batch)
	return batch
}
