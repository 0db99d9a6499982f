package delivery

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/base/membudget"
)

// flowTest drives a flow with one kind, and its clock.
type flowTest struct {
	*testing.T
	flow
	now    time.Time
	memory int // for all messages, in bytes
	count  int
}

func newFlowTest(t *testing.T) *flowTest {
	return &flowTest{T: t, flow: flow{kinds: map[string]*kindFlow{}}, now: time.Unix(1e9, 0), memory: 4096 * callOverhead}
}

// add enters messages for an owner. With an empty key, each has its own.
func (f *flowTest) add(count int, owner, key string) (tickets []*ticket) {
	for range count {
		f.count++
		t := &ticket{
			target:   store.EntityID{Kind: "kind", Key: cmp.Or(key, fmt.Sprint(f.count))},
			owner:    owner,
			size:     callOverhead,
			due:      f.now.Add(-time.Hour),
			verdicts: make(chan verdict, 1),
		}
		f.enter(t, f.now)
		tickets = append(tickets, t)
	}
	return tickets
}

func (f *flowTest) freeBytes() int { return f.memory - f.kinds["kind"].bytes }

func (f *flowTest) room(owners int) int {
	k := f.kinds["kind"]
	k.owners = owners
	return k.room(f.freeBytes(), f.now)
}

func (f *flowTest) wait(d time.Duration) {
	for range d / tickInterval {
		f.now = f.now.Add(tickInterval)
		f.tick(f.freeBytes(), f.now)
	}
}

// verdictsOf takes the new verdicts of the tickets.
func verdictsOf(tickets []*ticket) (sent []*ticket, delays []time.Duration) {
	for _, t := range tickets {
		select {
		case v := <-t.verdicts:
			if v.send {
				sent = append(sent, t)
			} else {
				delays = append(delays, v.delay)
			}
		default:
		}
	}
	return sent, delays
}

func (f *flowTest) wantSent(tickets []*ticket, want int) []*ticket {
	f.Helper()
	sent, delays := verdictsOf(tickets)
	if len(sent) != want || len(delays) > 0 {
		f.Fatalf("%d are sent and %d postponed; want %d sent", len(sent), len(delays), want)
	}
	return sent
}

func TestWindowFollowsRejections(t *testing.T) {
	f := newFlowTest(t)
	tickets := f.add(40, "a", "")
	sent := f.wantSent(tickets, initialWindow)
	for _, t := range sent[10:] {
		f.reject(t, time.Second, f.now)
	}
	f.wait(time.Second - tickInterval)
	f.wantSent(tickets, 0)
	if room := f.room(1); room != 0 {
		t.Errorf("a saturated kind has room for %d", room)
	}
	if room := f.room(2); room != initialWindow {
		t.Errorf("with another owner it has room for %d", room)
	}

	f.leave(sent[0], f.now)
	f.wantSent(tickets, 1) // in place of the one that has completed
	for _, probes := range []int{1, 2, 4, 8} {
		f.wait(tickInterval)
		f.wantSent(tickets, probes)
	}
}

func TestSilentOwnerLeavesRoomForOthers(t *testing.T) {
	f := newFlowTest(t)
	f.add(1, "silent", "")
	var held []*ticket
	for range 1000 {
		held = append(held, f.add(min(f.room(2), firstClaim), "silent", "")...)
		f.wait(tickInterval)
		for _, t := range held {
			if t.stage == evictedAtLane {
				f.leave(t, f.now)
			}
		}
		held = slices.DeleteFunc(held, func(t *ticket) bool { return t.stage != atLane })
	}
	if room := f.room(2); room < initialWindow || f.freeBytes() < f.memory/3 {
		t.Errorf("room for %d messages and %d bytes", room, f.freeBytes())
	}
}

func TestSlowKeyIsPostponedAtItsPace(t *testing.T) {
	f := newFlowTest(t)
	tickets := f.add(minKeyWindow, "a", "slow")
	f.now = f.now.Add(minKeyWindow * time.Second) // one a second
	tickets = append(tickets, f.add(20, "a", "slow")...)
	f.tick(f.freeBytes(), f.now)
	sent, delays := verdictsOf(tickets)
	if len(sent) != minKeyWindow || len(delays) != 20-1-keySlack {
		t.Fatalf("%d are sent and %d postponed", len(sent), len(delays))
	}
	for i, delay := range delays {
		if want := holdTime + time.Duration(i+1)*time.Second; delay != want {
			t.Errorf("message %d is postponed by %v; want %v", i, delay, want)
		}
	}
	f.wantSent(f.add(10, "a", ""), 10)
}

// After any events, each message gets a verdict, and nothing remains of those that have left.
func TestFlowForgetsAllTickets(t *testing.T) {
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		f := newFlowTest(t)
		live := f.add(1, "a", "")
		for step := 0; len(live) > 0; step++ {
			if step > 100_000 {
				t.Fatalf("seed %d: %d messages never get a verdict", seed, len(live))
			}
			adding := step < 500
			if adding {
				live = append(live, f.add(random.IntN(5), fmt.Sprint(random.IntN(2)), []string{"", "hot"}[random.IntN(2)])...)
			}
			if step%10 == 0 {
				f.wait(tickInterval)
			}
			i := random.IntN(len(live))
			sent, delays := verdictsOf(live[i : i+1])
			canceled := adding && random.IntN(10) == 0
			if len(sent) > 0 && random.IntN(3) == 0 {
				f.reject(live[i], time.Second/10, f.now)
			} else if len(sent)+len(delays) > 0 || canceled {
				f.leave(live[i], f.now)
				live = slices.Delete(live, i, i+1)
			}
		}
		k := f.kinds["kind"]
		for owner, l := range k.lanes {
			if !l.isIdle() || l.rejected != 0 {
				t.Errorf("seed %d: the lane to %s is left with %+v", seed, owner, l)
			}
		}
		f.forgetIdle(f.now.Add(laneTTL + time.Second))
		if f.held != 0 || k.held != 0 || k.bytes != 0 || len(k.keys) > 0 || len(f.kinds) > 0 {
			t.Errorf("seed %d: %d tickets are held, and the kind is left with %+v", seed, f.held, k)
		}
	}
}

func TestKindWithLargeMessagesLeavesMemoryToOthers(t *testing.T) {
	const share = 64 << 20
	memory := membudget.New(16 * share).Account(membudget.Messages)
	th := newThrottle(memory, func(string) int { return 10 })
	var tickets []*ticket
	for r := th.plan(); r.KindLimit("large") > 0; r = th.plan() {
		for claimed := 0; claimed < r.MaxBytes; claimed += 1 << 20 {
			next := &ticket{target: store.EntityID{Kind: "large"}, owner: fmt.Sprint(len(tickets) % 10), ordered: true, size: 1 << 20}
			th.enter(next)
			tickets = append(tickets, next)
		}
	}
	if r := th.plan(); r.Limit == 0 || r.KindLimit("other") == 0 || memory.Used() > share*5/6 {
		t.Errorf("%d bytes are used, and the next claim is %+v", memory.Used(), r)
	}
	if th.reserveSuccessor(int(memory.Room())) {
		t.Error("a successor has taken the rest of the memory")
	}
	for _, next := range tickets {
		th.leave(next)
	}
	if len(th.freed) == 0 || memory.Used() != 0 {
		t.Errorf("%d bytes are still used, or the dispatcher was not notified", memory.Used())
	}
}
