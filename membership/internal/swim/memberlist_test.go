package swim

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
)

// lostBroadcasts queues messages about a few members, all of one length, while the queue is being sent.
// It returns the members whose latest message was sent less often than it should be.
func lostBroadcasts(queue *memberlist.TransmitLimitedQueue, packet, times int, seed uint64) []string {
	rnd := rand.New(rand.NewPCG(seed, 0))
	latest, sent := map[string]string{}, map[string]int{}
	send := func() bool {
		out := queue.GetBroadcasts(2, packet)
		for _, text := range out {
			sent[string(text)]++
		}
		return len(out) > 0
	}
	for i := range 40 {
		if name := fmt.Sprint("n00", rnd.IntN(3)); rnd.IntN(3) == 0 {
			latest[name] = fmt.Sprintf("%s %04d", name, i)
			queue.QueueBroadcast(broadcast{name, []byte(latest[name])})
		} else {
			send()
		}
	}
	for send() {
	}
	var lost []string
	for name, text := range latest {
		if sent[text] != times {
			lost = append(lost, fmt.Sprintf("%s: sent %d times", name, sent[text]))
		}
	}
	return lost
}

// All messages are sent as often as they should be. Without the sentinel, memberlist loses some of
// them. When that is no longer so, the sentinel can be removed.
func TestContractSentinelKeepsBroadcasts(t *testing.T) {
	const packet, seeds = 1400, 200
	lossy := 0
	for seed := range uint64(seeds) {
		bare := memberlist.TransmitLimitedQueue{NumNodes: func() int { return 5 }, RetransmitMult: 4}
		if len(lostBroadcasts(&bare, packet, 4, seed)) > 0 {
			lossy++
		}
		guarded := memberlist.TransmitLimitedQueue{NumNodes: func() int { return 5 }, RetransmitMult: 4}
		guarded.QueueBroadcast(broadcast{sentinelName, make([]byte, packet+1)})
		if lost := lostBroadcasts(&guarded, packet, 4, seed); len(lost) > 0 {
			t.Errorf("seed %d: %v", seed, lost)
		}
		if left := guarded.NumQueued(); left != 1 {
			t.Errorf("seed %d: %d left in the queue; want the sentinel alone", seed, left)
		}
	}
	if lossy == 0 {
		t.Error("memberlist lost nothing by itself: the sentinel is no longer needed")
	}
	t.Logf("without the sentinel broadcasts were lost in %d of %d runs", lossy, seeds)
}

// The incarnations of a process start above those of one that started a second earlier. They leave
// room for those that the earlier one added.
func TestFirstIncarnation(t *testing.T) {
	start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	boot := func(at time.Time) uint64 { return uint64(at.UnixMilli()) << 20 }
	for years := range 40 {
		at := start.AddDate(years, 0, 0)
		first, second := firstIncarnation(boot(at)), firstIncarnation(boot(at.Add(time.Second)))
		if second != first+8 && second > 8 || first == 0 || first > incarnationLimit {
			t.Errorf("%v: %d, then %d", at, first, second)
		}
		if own := RelativeIncarnation(boot(at), first+3); own != 3 {
			t.Errorf("%v: %d of its own, want 3", at, own)
		}
	}
	if firstIncarnation(0) == 0 || RelativeIncarnation(boot(start), 5) != 5 {
		t.Error("an incarnation that has started at 1 was converted")
	}
}
