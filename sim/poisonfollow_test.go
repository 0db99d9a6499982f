package sim_test

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/checks/testsim"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim"
)

// harmful sends one message. If its request is true, its handler then runs harmfulFeed.harm.
var harmful = rpc.NewStream[bool, string]("feed.Harmful")

// harmfulFeed is a cluster of six servers, and of node 0, which follows.
type harmfulFeed struct {
	harm       func(c *sim.Cluster, i int)
	delays     []time.Duration // from the first requests until their harm; the last one repeats
	most       int64           // how many requests do harm
	isAtAccept bool            // the harm precedes the request

	c      *sim.Cluster
	harmed atomic.Int64
}

func (f *harmfulFeed) test(t *testing.T, test func(*testing.T, *sim.Cluster)) {
	testsim.Test(t, sim.Config{Nodes: 7, Table: testTable, Setup: f.serve}, func(t *testing.T, c *sim.Cluster) {
		f.c = c
		test(t, c)
	})
}

func (f *harmfulFeed) serve(i int, n *node.Node) {
	if i == 0 {
		return
	}
	harmful.Handle(n, func(ctx context.Context, s *rpc.ServerStream[bool, string]) error {
		isHarmful := f.isAtAccept
		if !isHarmful {
			req, err := s.Recv()
			if err != nil {
				return err
			}
			isHarmful = *req
			_ = s.Send(new(n.Name()))
		}
		if done := f.harmed.Load(); isHarmful && done < f.most {
			if len(f.delays) > 0 && !pause.Sleep(ctx, f.delays[min(int(done), len(f.delays)-1)]) {
				return ctx.Err()
			}
			f.harmed.Add(1)
			f.harm(f.c, i)
		}
		<-ctx.Done()
		return ctx.Err()
	})
}

// followHarmful returns the error that ends a Follow, or nil if it still runs after 20 s.
func followHarmful(t *testing.T, from rpc.Caller, isHarmful bool, onMessage func()) error {
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	for _, err := range harmful.Follow(ctx, from, "key", func(*string) *bool { return &isHarmful }) {
		if err != nil && ctx.Err() == nil && rpc.CodeOf(err) != rpc.DeadlineExceeded {
			return err
		}
		onMessage()
	}
	return nil
}

func TestFollowEndsAfterItHasCrashedThreeMembers(t *testing.T) {
	for name, tc := range map[string]struct {
		delay, consumerDelay time.Duration
		isClient, isAtAccept bool
	}{
		"at once":                   {},
		"after most of a second":    {delay: 900 * time.Millisecond},
		"before it reads a request": {isAtAccept: true},
		"with a slow consumer":      {delay: 10 * time.Millisecond, consumerDelay: 2 * time.Second},
		"by a client":               {isClient: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := &harmfulFeed{harm: (*sim.Cluster).Crash, delays: []time.Duration{tc.delay}, most: 100, isAtAccept: tc.isAtAccept}
			f.test(t, func(t *testing.T, c *sim.Cluster) {
				var from rpc.Caller = c.Node(0)
				if tc.isClient {
					from, _ = c.Client(t.Context(), 0)
				}
				e := rpc.AsError(followHarmful(t, from, true, func() { time.Sleep(tc.consumerDelay) }))
				if f.harmed.Load() != 3 {
					t.Errorf("%d processes went down, want 3", f.harmed.Load())
				}
				if e == nil || e.Code != rpc.Unavailable || e.RetryAfter != rpc.NeverRetry || rpc.NotExecuted(e) ||
					!strings.Contains(e.Message, "3 nodes crashed while serving feed.Harmful") {
					t.Errorf("got %v", e)
				}
				if counted := c.Node(0).Stats()["poison_calls"]; counted != 1 && !tc.isClient {
					t.Errorf("%d poison calls are counted", counted)
				}
			})
		})
	}
}

func TestFollowOutlastsFaultsThatItMayNotHaveCaused(t *testing.T) {
	const late = 1100 * time.Millisecond
	var firstOwner atomic.Int64
	for name, f := range map[string]*harmfulFeed{
		"two crashes":          {harm: (*sim.Cluster).Crash, most: 2},
		"late crashes":         {harm: (*sim.Cluster).Crash, most: 4, delays: []time.Duration{late}},
		"crashes not in a row": {harm: (*sim.Cluster).Crash, most: 5, delays: []time.Duration{0, 0, late, 0}},
		"leaves":               {harm: func(c *sim.Cluster, i int) { go func() { _ = c.Stop(i) }() }, most: 4},
		"resets":               {harm: func(c *sim.Cluster, i int) { c.Link(0, i).Reset() }, most: 5},
		"a crash loop": {most: 4, delays: []time.Duration{500 * time.Millisecond}, harm: func(c *sim.Cluster, i int) {
			if firstOwner.CompareAndSwap(0, int64(i)); firstOwner.Load() == int64(i) {
				crashAndBoot(c, i)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f.test(t, func(t *testing.T, c *sim.Cluster) {
				if err := followHarmful(t, c.Node(0), true, func() {}); err != nil || f.harmed.Load() != f.most {
					t.Errorf("got %v after %d faults", err, f.harmed.Load())
				}
			})
		})
	}
}

// Each open connection fails only once Follow uses it, and its peer then refuses connections like a process that has exited.
func TestFollowOutlastsAFirewallThatRejectsEverything(t *testing.T) {
	new(harmfulFeed).test(t, func(t *testing.T, c *sim.Cluster) {
		if _, err := adminrpc.Ping.Gather(t.Context(), c.Node(0), nil); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(3*time.Second, isolateBy(c, 0, func(l *sim.Link) { rejectTCP(l); noUDP(l) }))
		messages := 0
		if err := followHarmful(t, c.Node(0), false, func() { messages++ }); err != nil || messages == 0 {
			t.Errorf("got %v after %d messages", err, messages)
		}
	})
}

func TestInnocentFollowerOutlastsAPoisonFollower(t *testing.T) {
	f := &harmfulFeed{harm: (*sim.Cluster).Crash, delays: []time.Duration{200 * time.Millisecond}, most: 100}
	f.test(t, func(t *testing.T, c *sim.Cluster) {
		var streams atomic.Int64
		var innocent sync.WaitGroup
		defer innocent.Wait()
		innocent.Go(func() {
			if err := followHarmful(t, c.Node(0), false, func() { streams.Add(1) }); err != nil {
				t.Error(err)
			}
		})
		time.Sleep(2 * time.Second)
		if err := followHarmful(t, c.Node(0), true, func() {}); err == nil {
			t.Error("the poison follower goes on")
		}
		testkit.Eventually(t, time.Minute, "the innocent follower reaches a fourth server", func() bool { return streams.Load() >= 4 })
	})
}
