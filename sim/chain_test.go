package sim_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

// holder is a node that had a partition, according to its hook.
type holder struct {
	life   *life
	gain   node.Gain
	gained time.Time
	lost   bool
	knew   []*life // processes that were told about it: the former holder and the next owners
}

// life is one process of a node, and how it ended.
type life struct {
	name    string
	fate    node.Fate // FateMoved while it is running
	leaving bool
	ended   time.Time
}

// gone reports whether a process no longer answers, or soon will not.
func (l *life) gone() bool { return l.leaving || l.fate != node.FateMoved }

// chains compares the reports of ownership hooks with the true history of each partition.
//
// These rules must hold. A hook reports a gain only after the previous holder's hook has reported
// the loss, unless that node has crashed. From is that previous holder. Fate is what happened to
// From, as far as the gaining node can know, because a crash is noticed only after a while.
//
// There is one exception to the rule for From. The previous holder may have crashed without any
// running node knowing that it had the partition. That happens if all nodes that it told have ended
// as well, or if it crashed in the instant in which it would have told them. From may then be
// another node that has ended.
type chains struct {
	mu     sync.Mutex
	had    map[uint32][]holder // by partition, the latest last
	lives  map[int]*life       // by node, the latest
	gains  int
	other  int // gains that named an earlier holder because no node knew of the last one
	faults []string
}

// follow checks the hooks of a node that is about to start.
func (c *chains) follow(i int, n *node.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	l := &life{name: n.Name(), fate: node.FateMoved}
	c.lives[i] = l
	told := func(change node.OwnershipChange) { c.told(l, n, change) }
	n.OnOwnership("mesh", told, node.HoldServing(20*time.Second))
}

// ended records the end of a node's process.
func (c *chains) ended(i int, how node.Fate) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lives[i].fate, c.lives[i].ended = how, time.Now()
}

// leaves records that a node's process begins to leave.
func (c *chains) leaves(i int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.lives[i].leaving = true
}

func (c *chains) told(l *life, n *node.Node, change node.OwnershipChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.fate == node.FateCrashed {
		return // a hook call that was in progress
	}
	for _, m := range change.Lost {
		list := c.had[m.Partition]
		if len(list) == 0 || list[len(list)-1].life != l {
			c.fault("%s loses %d, which it had not", l.name, m.Partition)
			continue
		}
		list[len(list)-1].lost = true
	}
	for _, g := range change.Gained {
		c.gains++
		if why := c.wrong(n, g); why != "" {
			c.fault("%s gains %d from %q (%v): %s", l.name, g.Partition, g.From, g.Fate, why)
		}
		c.had[g.Partition] = append(c.had[g.Partition], holder{
			life: l, gained: time.Now(), gain: g, knew: c.toldBy(l, g, change.New),
		})
	}
}

// toldBy returns the processes that a node tells about its gain of a partition.
func (c *chains) toldBy(l *life, g node.Gain, table *router.Table) (knew []*life) {
	for _, other := range c.lives {
		if other != l && (other.name == g.From || slices.Contains(table.Owners(g.Partition, 3, nil), other.name)) {
			knew = append(knew, other)
		}
	}
	return knew
}

// wrong returns what is wrong with a gain of n, or "" if it is right.
func (c *chains) wrong(n *node.Node, g node.Gain) string {
	list := c.had[g.Partition]
	if len(list) == 0 {
		if g.From != "" || g.Fate != node.FateNew {
			return "nobody had it"
		}
		return ""
	}
	last := list[len(list)-1]
	switch {
	case !last.lost && last.life.fate != node.FateCrashed:
		return last.life.name + " has it still"
	case g.From == last.life.name && last.life.mayBe(g.Fate, n):
		return ""
	case c.unknown(last) && slices.ContainsFunc(list, func(h holder) bool { return h.life.name == g.From && h.life.mayBe(g.Fate, n) }):
		c.other++
		return ""
	}
	chain := ""
	for _, h := range list {
		chain += fmt.Sprintf(" %s(%v, from %s %v)", h.life.name, h.life.fate, h.gain.From, h.gain.Fate)
	}
	return "others had it before:" + chain
}

// mayBe reports whether n may be told that l has had this fate.
func (l *life) mayBe(told node.Fate, n *node.Node) bool {
	switch {
	case told == node.FateLeft:
		return l.leaving
	case told == l.fate:
		return true
	}
	_, listed := n.Members().Find(l.name) // its crash has not been noticed yet
	return told == node.FateMoved && l.fate == node.FateCrashed && listed
}

// unknown reports whether no running node can know that h had its partition.
func (c *chains) unknown(h holder) bool {
	const telling = 100 * time.Millisecond
	if h.life.fate != node.FateCrashed {
		return false
	}
	return h.life.ended.Sub(h.gained) < telling || !slices.ContainsFunc(h.knew, func(l *life) bool { return !l.gone() })
}

func (c *chains) fault(format string, args ...any) {
	c.faults = append(c.faults, fmt.Sprintf(format, args...))
}

// Nodes join, leave and crash at the same time. Each hook still learns which node had a partition
// last.
func TestGainsComeFromWhoServedLast(t *testing.T) { gainsComeFromWhoServedLast(t, 0, 1) }

// gainsComeFromWhoServedLast runs the seeds from first up to, but not including, end.
func gainsComeFromWhoServedLast(t *testing.T, first, end uint64) {
	for seed := first; seed < end; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			all := &chains{had: make(map[uint32][]holder), lives: make(map[int]*life)}
			cfg := sim.Config{
				Nodes: 5, Seed: seed + 1, Profile: membership.Local, Table: router.Params{Partitions: 1 << 8}, Setup: all.follow,
			}
			sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
				random := rand.New(rand.NewPCG(seed, 1))
				var stopping sync.WaitGroup
				down := make(map[int]bool)
				one := func() int { // picks a running node
					for {
						if i := 3 + random.IntN(c.Len()-3); !down[i] {
							return i
						}
					}
				}
				for range testkit.Size(8, 30) {
					for range 1 + random.IntN(2) {
						switch what := random.IntN(6); {
						case what < 3 || c.Len()-len(down) < 6:
							if _, err := c.Add(); err != nil {
								t.Fatal(err)
							}
						case what < 5:
							i := one()
							down[i] = true
							all.leaves(i)
							stopping.Go(func() {
								if err := c.Stop(i); err != nil {
									t.Errorf("stop of %d: %v", i, err)
								}
								all.ended(i, node.FateLeft)
							})
						default:
							i := one()
							down[i] = true
							all.ended(i, node.FateCrashed)
							c.Crash(i)
						}
					}
					time.Sleep(time.Duration(random.Int64N(int64(8 * time.Second))))
				}
				stopping.Wait()
				c.MustConverge(t, time.Minute)
				time.Sleep(30 * time.Second)
				all.mu.Lock()
				defer all.mu.Unlock()
				for i, f := range all.faults {
					if i < 10 {
						t.Error(f)
					}
				}
				if len(all.faults) > 0 || all.gains < testkit.Size(300, 1000) {
					t.Errorf("%d of %d gains are wrong", len(all.faults), all.gains)
				}
				t.Logf("%d gains; of %d no node knew who had them", all.gains, all.other)
			})
		})
	}
}

// When many nodes join at once, a node may hear where a partition went before it hears of the node
// that has it. Partitions also pass through nodes whose hooks have not run yet. Those nodes must
// learn that the partition has arrived, so that none waits for that when it leaves.
func TestChainsWhenManyJoin(t *testing.T) {
	all := &chains{had: make(map[uint32][]holder), lives: make(map[int]*life)}
	cfg := sim.Config{Nodes: testkit.Size(10, 30), Table: router.Params{Partitions: 1 << 10}, Setup: all.follow}
	sim.Test(t, cfg, func(t *testing.T, c *sim.Cluster) {
		time.Sleep(10 * time.Second)
		all.mu.Lock()
		for i, f := range all.faults {
			if i < 10 {
				t.Error(f)
			}
		}
		all.mu.Unlock()
		for _, i := range []int{1, 7, cfg.Nodes * 2 / 3} {
			begun := c.Now()
			if err := c.Stop(i); err != nil {
				t.Error(err)
			}
			if took := c.Now() - begun; took > 3*time.Second {
				t.Errorf("node %d took %v to leave", i, took)
			}
			time.Sleep(5 * time.Second)
		}
	})
}
