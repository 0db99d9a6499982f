package peerstore

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"
	"pgregory.net/rapid"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/guard"
	"github.com/meshnode/meshnode/sim/simtime"
)

// Save is called after a change, at most once a second. It is retried after an error, and called on
// shutdown for unsaved changes.
func TestSaveIsRateLimited(t *testing.T) {
	simtime.Test(t, func(t *testing.T) {
		log := &testkit.Log{}
		book := &fakeStore{}
		tracker, _ := load(t, book)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			tracker.Run(ctx, new(guard.Guard), zerolog.New(log))
		}()
		begun := time.Now()
		calls := func(want ...time.Duration) {
			t.Helper()
			synctest.Wait()
			book.mu.Lock()
			defer book.mu.Unlock()
			var got []time.Duration
			for _, at := range book.when {
				got = append(got, at.Sub(begun))
			}
			if !slices.Equal(got, want) {
				t.Fatalf("Save was called at %v, want %v", got, want)
			}
		}
		see := func(names ...string) { tracker.Observe(snapshotOf(names...)) }
		calls()
		see("b")
		calls(0)
		for range 10 {
			see("b", "c")
			time.Sleep(20 * time.Millisecond)
			see("b")
			time.Sleep(20 * time.Millisecond)
		}
		see("b", "d")
		calls(0)
		time.Sleep(time.Second)
		calls(0, time.Second)
		time.Sleep(time.Hour)
		see("b", "d")
		calls(0, time.Second) // nothing has changed

		at := time.Since(begun)
		book.failing(errors.New("disk full"))
		see("b", "d", "e")
		time.Sleep(15 * time.Second)
		calls(0, time.Second, at, at+10*time.Second)
		if text := log.String(); strings.Count(text, "disk full") != 1 || !strings.Contains(text, "the notebook") {
			t.Errorf("logged is %s", text)
		}
		book.failing(nil)
		time.Sleep(15 * time.Second)
		calls(0, time.Second, at, at+10*time.Second, at+20*time.Second)
		see("f")
		calls(0, time.Second, at, at+10*time.Second, at+20*time.Second, at+30*time.Second)
		see("g")
		cancel()
		<-ended
		if got := book.names(); !slices.Equal(got, []string{"b", "c", "d", "e", "f", "g"}) {
			t.Errorf("at the end it is %v", got)
		}
	})
}

// Whatever happened in a cluster, a node remembers the members that are there. It also remembers
// those that went without announcing it since they were last seen, the latest first.
func TestKnownPeersTrackMembership(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		book := &fakeStore{}
		names := []string{"a", "b", "c", "d", "e"}
		for _, name := range rapid.Permutation([]string{"c", "x", "self"}).Draw(t, "earlier") {
			book.peers = append(book.peers, membership.KnownPeer{Name: name, Addr: addrOf(name)})
		}
		a, _ := load(t, book)
		gone := slices.Clone(book.peers) // the model
		live := map[string]member.Info{}
		for range rapid.IntRange(1, 30).Draw(t, "steps") {
			name := rapid.SampledFrom(names).Draw(t, "name")
			m, there := live[name]
			switch {
			case !there:
				m = member.Info{Name: name, Addr: addrOf(name), State: membership.StateServing}
				if rapid.Bool().Draw(t, "elsewhere") { // where another of the names was
					m.Addr = addrOf(rapid.SampledFrom(append(names, "x")).Draw(t, "where"))
				}
				live[name] = m
			case rapid.Bool().Draw(t, "drains"):
				m.State = membership.StateDraining
				live[name] = m
			default:
				delete(live, name)
				if m.State != membership.StateDraining {
					gone = append([]membership.KnownPeer{{Name: name, Addr: m.Addr}}, gone...)
				}
			}
			s := &member.Snapshot{Self: "self", Members: []member.Info{{Name: "self", Addr: addrOf("self")}}}
			for _, m := range live {
				s.Members = append(s.Members, m)
			}
			slices.SortFunc(s.Members, func(x, y member.Info) int { return strings.Compare(x.Name, y.Name) })
			gone = slices.DeleteFunc(gone, func(p membership.KnownPeer) bool {
				return slices.ContainsFunc(s.Members, func(m member.Info) bool { return m.Name == p.Name || m.Addr == p.Addr })
			})
			a.Observe(s)
			if err := a.save(); err != nil {
				t.Fatal(err)
			}
			var want []membership.KnownPeer
			for _, m := range s.Members {
				if m.Name != "self" {
					want = append(want, membership.KnownPeer{Name: m.Name, Addr: m.Addr})
				}
			}
			if want = append(want, gone...); !slices.Equal(book.peers, want) {
				t.Fatalf("remembered are %v, want %v", book.peers, want)
			}
		}
	})
}

// No more than member.MaxKnownPeers are remembered, those that have been members for longest
// first.
func TestKnownPeersAreBounded(t *testing.T) {
	book := &fakeStore{}
	for i := range 2 * member.MaxKnownPeers {
		book.peers = append(book.peers, membership.KnownPeer{Name: fmt.Sprintf("old%d", i), Addr: netip.AddrPortFrom(addrOf("o").Addr(), uint16(i+1))})
	}
	a, known := load(t, book)
	if len(known) != member.MaxKnownPeers {
		t.Errorf("%d are tried", len(known))
	}
	s := &member.Snapshot{Self: "self"}
	begin := time.Now()
	for i := range member.MaxKnownPeers + 10 {
		s.Members = append(s.Members, member.Info{
			Name: fmt.Sprintf("n%04d", i), Addr: netip.AddrPortFrom(addrOf("n").Addr(), uint16(i+1)), Since: begin.Add(-time.Duration(i)),
		})
	}
	a.Observe(s)
	if err := a.save(); err != nil || len(book.peers) != member.MaxKnownPeers || book.peers[0].Name != "n0265" || book.peers[member.MaxKnownPeers-1].Name != "n0010" {
		t.Errorf("%v: %d, %v to %v", err, len(book.peers), book.peers[0], book.peers[len(book.peers)-1])
	}
}

// addrOf returns the address of a name of one letter or more.
func addrOf(name string) netip.AddrPort {
	return netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 0, 0, name[0]}), 7101)
}

// fakeStore is an in-memory PeerStore.
type fakeStore struct {
	mu    sync.Mutex
	peers []membership.KnownPeer
	when  []time.Time // of calls of Save
	fail  error
}

func (b *fakeStore) Load() []membership.KnownPeer {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.peers
}

func (b *fakeStore) Save(peers []membership.KnownPeer) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.when = append(b.when, time.Now())
	if b.fail == nil {
		b.peers = peers
	}
	return b.fail
}

func (b *fakeStore) String() string { return "the notebook" }

func (b *fakeStore) failing(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fail = err
}

func (b *fakeStore) names() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	var names []string
	for _, p := range b.peers {
		names = append(names, p.Name)
	}
	slices.Sort(names)
	return names
}

func load(t interface{ Fatal(...any) }, store Store) (*Tracker, []membership.KnownPeer) {
	tracker, known, err := Load(context.Background(), new(guard.Guard), store)
	if err != nil {
		t.Fatal(err)
	}
	return tracker, known
}

// snapshotOf returns a snapshot of the members of these names and self.
func snapshotOf(names ...string) *member.Snapshot {
	s := &member.Snapshot{Self: "self"}
	for i, name := range append(slices.Sorted(slices.Values(names)), "self") {
		s.Members = append(s.Members, member.Info{Name: name, Addr: addrOf(name), Boot: uint64(i), State: membership.StateServing})
	}
	return s
}
