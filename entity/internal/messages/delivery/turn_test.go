package delivery

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/node/client"
	"github.com/meshnode/meshnode/rpc"
)

// One caller at a time has the turn, from any node. A caller that is gone gives it back.
func TestTurnIsExclusive(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testcluster.New(t, node.New, func(h testcluster.Host) node.Config {
			return node.Config{Name: h.Name, Cluster: h.Cluster, Bind: h.Bind, Seeds: h.Seeds, Network: h.Network, Logger: h.Logger}
		})
		l.Setup = func(n *node.Node) {
			if n.Name() == "b" { // the turn must not be at a node without a store
				new(service).register(n)
				serveTurns(n)
			}
		}
		a, b, c := l.Start("a"), l.Start("b"), l.Start("c")
		l.Agree()
		wantCode := func(err error, code rpc.Code) {
			t.Helper()
			if rpc.CodeOf(err) != code {
				t.Errorf("got %v, want %v", err, code)
			}
		}
		take := func(n *node.Node, atMost time.Duration) (func(), error) {
			ctx, cancel := context.WithTimeout(t.Context(), atMost)
			defer cancel()
			granted, err := takeTurn(ctx, n, 1)
			return granted.end, err
		}
		done, err := take(a, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		for _, n := range l.Nodes() {
			_, err := take(n, time.Second)
			wantCode(err, rpc.DeadlineExceeded)
		}
		done()
		for _, n := range []*node.Node{b, a, c} {
			if done, err = take(n, time.Minute); err != nil {
				t.Fatal(err)
			}
			if n != c {
				done()
			}
		}
		c.Close()
		if done, err = take(a, time.Minute); err != nil {
			t.Fatal(err)
		}
		done()
		client, err := client.Dial(t.Context(), b.Addr().String(), client.Config{Network: l.Config("outsider").Network})
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		stream := rpc.NewStream[int, int]("mesh.Turn") // the name is part of node.Protocol
		refused := func(s *rpc.ClientStream[int, int], err error) {
			t.Helper()
			if err == nil {
				defer s.Close()
				_, err = s.Recv()
			}
			wantCode(err, rpc.PermissionDenied)
		}
		refused(stream.Open(t.Context(), client))
		refused(stream.Open(t.Context(), b, rpc.Peer(b.Name()), rpc.OnBehalf(rpc.Identity{})))
	})
}

func TestSuspectsRunInGroups(t *testing.T) {
	var all turns
	join := func(count, maxGroup int) (waiters []*turnWaiter) {
		for range count {
			waiters = append(waiters, all.join(maxGroup))
		}
		return waiters
	}
	leave := func(waiters []*turnWaiter) {
		for _, w := range waiters {
			all.leave(w)
		}
	}
	// wantGroup checks that the waiters have just been granted a group of that size; 0 stands for none.
	wantGroup := func(waiters []*turnWaiter, want int) {
		t.Helper()
		for i, w := range waiters {
			got := 0
			select {
			case got = <-w.granted:
			default:
			}
			if got != want {
				t.Fatalf("waiter %d has a group of %d; want %d", i, got, want)
			}
		}
	}

	lone := join(2, 1)
	small := join(11, smallGroup)
	all.start()
	wantGroup(small[:8], 8)
	fresh := join(2, anyGroup)
	leave(small[:7])
	all.start()
	wantGroup(slices.Concat(lone, small, fresh), 0) // nobody joins a group with a limit

	leave(small[7:8])
	fresh = append(fresh, all.join(anyGroup))
	wantGroup(fresh, anyGroup)
	leave(small[8:9]) // it gives up
	leave(fresh)
	wantGroup(small[9:], 2)
	wantGroup(lone, 0)

	leave(small[9:])
	wantGroup(lone[:1], 1)
	wantGroup(lone[1:], 0)
	leave(lone[:1])
	wantGroup(lone[1:], 1)
}

// However the groups turn out, a suspect is poison only after two crashes alone, and at the latest after five.
func TestSuspicionNeedsTwoCrashesAlone(t *testing.T) {
	var explore func(s suspicion, crashes, crashesAlone int)
	explore = func(s suspicion, crashes, crashesAlone int) {
		if s == poison && crashesAlone != 2 || crashes > 5 {
			t.Fatalf("suspicion %d after %d crashes, %d of them alone", s, crashes, crashesAlone)
		}
		if s == poison {
			return
		}
		explore(s.afterCrash(1), crashes+1, crashesAlone+1)
		for _, group := range []int{2, smallGroup, smallGroup + 1, largeGroup, anyGroup} {
			if group <= s.maxGroup() {
				explore(s.afterCrash(group), crashes+1, crashesAlone)
			}
		}
	}
	explore(inAnyGroup, 0, 0)
}
