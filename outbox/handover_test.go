package outbox

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/storage/statestore"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// testUnit returns a partition of the service of the tests' handlers.
func testUnit(partition uint32) uint64 { return unitOf(addMethod.Spec().Internal.ServiceID, partition) }

// holders counts, for each partition, the machines that hold it.
func (h *harness) holders() map[uint32]int {
	count := map[uint32]int{}
	for p := range uint32(64) {
		for _, m := range h.nodes {
			if m.n == nil {
				continue
			}
			if _, ok := m.box.receiver.state.Holds(testUnit(p)); ok {
				count[p]++
			}
		}
	}
	return count
}

// settled waits until each partition is held by its owner and by no other node. By then all members
// have the same table, and know each other's current processes: a restart does not change a table.
func (h *harness) allHeld(members ...*machine) {
	h.Helper()
	h.until("everybody holds what he owns", func() error {
		first := members[0]
		for _, m := range members {
			ready, why := m.n.Ready()
			switch table := m.n.Table(); {
			case !ready:
				return fmt.Errorf("%s is not ready: %s", m.name, why)
			case table.Len() != len(members) || table.Fingerprint() != first.n.Table().Fingerprint():
				return fmt.Errorf("%s sees %v; %s sees %v", m.name, table.Members(), first.name, first.n.Table().Members())
			case m.n.Members().Digest != first.n.Members().Digest:
				return fmt.Errorf("%s and %s know different lives or states of the members", m.name, first.name)
			}
			if missing := m.box.partitions.Load().missing(); len(missing) > 0 {
				return fmt.Errorf("%s misses %d partitions", m.name, len(missing))
			}
		}
		for p, n := range h.holders() {
			if n != 1 {
				return fmt.Errorf("partition %d is held by %d", p, n)
			}
		}
		return nil
	})
}

// total returns the sum over all partitions, asking the owner of each.
func (h *harness) total(by *machine) (all sum) {
	h.Helper()
	seen := map[uint32]bool{}
	for i := 0; len(seen) < 64; i++ {
		key := fmt.Sprint("key", i)
		if p := by.n.Table().Partition(key); !seen[p] {
			seen[p] = true
			s := h.sumOf(by, key)
			all.Sum += s.Sum
			all.Calls += s.Calls
		}
	}
	return all
}

// load enqueues calls from a machine until stop is closed, and returns their IDs.
func (m *machine) load(stop <-chan struct{}) (ids []string) {
	for i := 0; ; i++ {
		select {
		case <-stop:
			return ids
		default:
		}
		ids = append(ids, m.enqueue(fmt.Sprint("key", i%200), &add{N: 1}, rpc.ID(fmt.Sprintf("%s-%d", m.name, i))))
	}
}

// Members join and leave gracefully under load, and each effect happens exactly once.
func TestMembersChange(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	stop := make(chan struct{})
	var ids []string
	var load sync.WaitGroup
	load.Go(func() { ids = a.load(stop) })
	b := h.start("b")
	h.allHeld(a, b)
	c := h.start("c")
	h.allHeld(a, b, c)
	b.leave()
	h.allHeld(a, c)
	b = h.start("b")
	h.allHeld(a, b, c)
	close(stop)
	load.Wait()
	for _, id := range ids {
		if _, err := a.await(id); err != nil {
			t.Fatalf("%s: %v", id, err)
		}
	}
	if got := h.total(a); got != (sum{uint64(len(ids)), uint64(len(ids))}) {
		t.Errorf("%+v of %d calls", got, len(ids))
	}
	t.Logf("%d calls; a fetched %d partitions, b %d, c %d", len(ids), a.box.Status().Counts.Fetched, b.box.Status().Counts.Fetched, c.box.Status().Counts.Fetched)
}

// Calls to partitions that a dead machine holds wait until it is back. Other calls continue.
func TestHolderCrashes(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	key := a.keyOf("b")
	if _, err := a.await(a.enqueue(key, &add{N: 1})); err != nil {
		t.Fatal(err)
	}
	b.crash()
	h.until("b is out of the table", func() error {
		if a.n.Table().Has("b") {
			return errors.New("it is not")
		}
		return nil
	})
	id := a.enqueue(key, &add{N: 2})
	if _, err := a.await(a.enqueue(a.keyIn(func(p uint32) bool { _, ok := a.box.receiver.state.Holds(testUnit(p)); return ok }), &add{N: 1})); err != nil {
		t.Fatal(err)
	}
	h.saysWhere(a, id, "a", "b")
	h.start("b")
	if s, err := a.await(id); err != nil || *s != (sum{3, 2}) {
		t.Errorf("%+v, %v", s, err)
	}
}

// With Orphans.ServeAfter, the new owner starts without the dead node's state and counts this.
func TestOrphans(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.cfg.Orphans.ServeAfter = 100 * time.Millisecond
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	key := a.keyOf("b")
	b.crash()
	if s, err := a.await(a.enqueue(key, &add{N: 2})); err != nil || *s != (sum{2, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
	h.until("a counts the orphans that it serves", func() error { // the count rises shortly after the first served call
		if c := a.box.Status().Counts; c.OrphansServed == 0 {
			return fmt.Errorf("%+v", c)
		}
		return nil
	})
	b = h.start("b") // b finds out that it has lost its partitions
	h.allHeld(a, b)
	if s := h.sumOf(a, key); s != (sum{2, 1}) {
		t.Errorf("%+v", s)
	}
	if c := b.box.Status().Counts; c.Relinquished == 0 {
		t.Errorf("%+v", c)
	}
}

// Nodes do not wait for an abandoned node, even if others still know of it.
func TestAbandon(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b, c := h.start("a"), h.start("b"), h.start("c")
	h.allHeld(a, b, c)
	b.crash()
	h.outOfTables("b", a, c)
	if n := len(a.box.partitions.Load().missing()); n == 0 {
		t.Fatal("nothing was b's")
	}
	for _, m := range []*machine{a, c} { // one after the other, while the two are asking each other
		if err := m.box.Abandon(h.within(), "b"); err != nil {
			t.Fatal(err)
		}
		if known, err := m.box.partitions.Load().learn(h.within(), []string{"b"}); err != nil || slices.Contains(known, "b") {
			t.Errorf("%s knows %v, %v", m.name, known, err)
		}
	}
	h.allHeld(a, c)
}

// A partition was on its way to an abandoned node, which may have received it without confirming.
// It is served again here, and handed to its current owner.
func TestAbandonOnTheWay(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b, c := h.start("a"), h.start("b"), h.start("c")
	h.allHeld(a, b, c)
	b.crash()
	h.outOfTables("b", a, c)
	key := a.keyIn(func(p uint32) bool { _, held := a.box.receiver.state.Holds(testUnit(p)); return held })
	p := a.n.Table().Partition(key)
	if _, err := a.box.receiver.state.Offer(h.within(), testUnit(p), "b"); err != nil {
		t.Fatal(err)
	}
	for _, m := range []*machine{a, c} {
		if err := m.box.Abandon(h.within(), "b"); err != nil {
			t.Fatal(err)
		}
	}
	if s, err := c.await(c.enqueue(key, &add{N: 2})); err != nil || *s != (sum{2, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
	h.allHeld(a, c)
}

// outOfTables waits until none of these machines has name in its table.
func (h *harness) outOfTables(name string, all ...*machine) {
	h.Helper()
	h.until(name+" is out of the tables", func() error {
		for _, m := range all {
			if m.n.Table().Has(name) {
				return errors.New("it is not")
			}
		}
		return nil
	})
}

// keyOf returns a key that a machine owns.
func (m *machine) keyOf(owner string) string {
	return m.keyIn(func(p uint32) bool { return m.n.Table().Owner(p) == owner })
}

func (m *machine) keyIn(want func(p uint32) bool) string {
	for i := 0; ; i++ {
		if key := fmt.Sprint("key", i); want(m.n.Table().Partition(key)) {
			return key
		}
	}
}

// Strangers cannot move partitions, and members cannot move those of others. An invalid header of a
// durable call is refused and counted.
func TestStrangers(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	var parts []uint64
	for _, p := range a.n.TableOf("test").Owned("a") {
		parts = append(parts, testUnit(p))
	}
	client, err := client.Dial(h.within(), a.n.Addr().String(), client.Config{Cluster: h.cluster})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	have := []moving{{parts[0], 2}}
	for what, err := range map[string]error{
		"take by a client":    call1(fetchMethod.Call(h.within(), client, &fetchRequest{From: "b", Partitions: parts, Have: have})),
		"take for another":    call1(fetchMethod.Call(h.within(), b.n, &fetchRequest{From: "a", Partitions: parts, Have: have}, rpc.Peer("a"))),
		"where by a client":   call1(whereMethod.Call(h.within(), client, &whereRequest{From: "b", Partitions: parts})),
		"refusal by a client": call1(refuseMethod.Call(h.within(), client, &moving{parts[0], 9})),
	} {
		if !errors.Is(err, rpc.PermissionDenied) {
			t.Errorf("%s: %v", what, err)
		}
	}
	if reply, err := fetchMethod.Call(h.within(), b.n, &fetchRequest{From: "b", Partitions: parts[:3]}, rpc.Peer("a")); err != nil || len(reply.Refused) != 3 {
		t.Errorf("taking what another owns: %+v, %v", reply, err)
	}
	_, err = addMethod.Call(h.within(), a.n, &add{}, rpc.Key("k"), rpc.WithMetadata(headerKey, "\x01x"))
	if !errors.Is(err, rpc.InvalidArgument) {
		t.Errorf("a bad header: %v", err)
	}
	if n := a.box.Status().Counts.BadHeaders + b.box.Status().Counts.BadHeaders; n != 1 {
		t.Errorf("%d bad headers were counted", n)
	}
	h.allHeld(a, b)
}

func call1[T any](_ *T, err error) error { return err }

// saysWhere waits until a pending call reports that its owner is waiting for a holder that is down.
func (h *harness) saysWhere(by *machine, id, owner, holder string) {
	h.Helper()
	h.until("it says where the state is", func() error {
		info := by.show(id)
		for _, want := range []string{"node " + owner + " owns partition", holder + ", which is down, and has been at least since 20"} {
			if info.State != "pending" || !strings.Contains(info.Reason, want) {
				return fmt.Errorf("%q is not in %+v", want, info)
			}
		}
		return nil
	})
	s := h.nodes[owner].box.Status()
	if len(s.Silent) != 1 || s.Silent[0].Name != holder || !s.Silent[0].Down || s.Silent[0].Since.IsZero() || s.Waiting == 0 {
		h.Errorf("%+v", s)
	}
}

// A node that was absent when a partition moved learns from the others which node has it, and
// reports that. Once the holder is abandoned, the partition is served again.
func TestSaysWhoHolds(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a, b := h.start("a"), h.start("b")
	h.allHeld(a, b)
	lost := map[uint32]bool{}
	for _, p := range b.n.Table().Owned("b") {
		lost[p] = true
	}
	b.crash()
	c := h.start("c")
	h.outOfTables("b", a, c)
	id := a.enqueue(a.keyIn(func(p uint32) bool { return lost[p] && a.n.Table().Owner(p) == "c" }), &add{N: 2})
	h.saysWhere(a, id, "c", "b")
	for _, m := range []*machine{a, c} {
		if err := m.box.Abandon(t.Context(), "b"); err != nil {
			t.Error(err)
		}
	}
	if s, err := a.await(id); err != nil || *s != (sum{2, 1}) {
		t.Errorf("%+v, %v", s, err)
	}
	h.allHeld(a, c)
	h.until("c waits for nothing", c.idle)
}

// A partition is on its way to a node that has promised not to take it, and the giver does not know
// that. The partition still arrives once that node owns it.
func TestRefusedUnheard(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	a := h.start("a")
	h.allHeld(a)
	b := &machine{h: h, name: "b", dir: t.TempDir()}
	h.nodes["b"] = b
	of, err := statestore.Open(filepath.Join(b.dir, stateFile), statestore.Config{})
	if err != nil {
		t.Fatal(err)
	}
	for p := range uint32(64) {
		epoch, err := a.box.receiver.state.Offer(t.Context(), testUnit(p), "b")
		if err != nil {
			t.Fatal(err)
		}
		if err := of.Refuse(t.Context(), testUnit(p), epoch); err != nil {
			t.Fatal(err)
		}
	}
	if err := of.Close(); err != nil {
		t.Fatal(err)
	}
	h.allHeld(a, h.start("b"))
}

// A client interceptor that ends its goroutine ends only the box's call in progress. Once it stops
// doing so, partitions move again, and the box closes.
func TestInterceptorsEndTheirGoroutine(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	var rude atomic.Int64 // the number of box calls that ended this way
	h.node = func(cfg *node.Config) {
		cfg.Interceptors.Client = append(cfg.Interceptors.Client, func(ctx context.Context, call *rpc.Call, next rpc.Invoker) error {
			if strings.HasPrefix(call.Spec.Name(), "outbox.") && rude.Add(-1) >= 0 {
				runtime.Goexit()
			}
			return next(ctx, call)
		})
	}
	rude.Store(3)
	a := h.start("a")
	b := h.start("b")
	h.allHeld(a, b)
	rude.Store(3)
	c := h.start("c")
	h.allHeld(a, b, c)
	rude.Store(2)
	b.leave()
	h.allHeld(a, c)
}
