package entity_test

import (
	"strings"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

// followCrashes subscribes to a key from a node that serves nothing. After age, it crashes the key's next three servers, each soon
// after the subscription has reached it.
func followCrashes(h *harness, age time.Duration) (*node.Node, *subscription) {
	h.withEvents()
	a := h.start("a")
	for _, name := range []string{"b", "c", "d", "e", "f"} {
		h.start(name)
	}
	h.Agree()
	if err := a.SetNodeServing(false); err != nil {
		h.t.Fatal(err)
	}
	time.Sleep(2 * time.Second)
	s := h.subscribe(a, "key", "")
	time.Sleep(age)
	for range 3 {
		var server string
		if _, err := h.do.Call(h.t.Context(), a, "key", new("count"), rpc.AnsweredBy(&server), rpc.Timeout(time.Minute)); err != nil {
			h.t.Fatal(err)
		}
		time.Sleep(400 * time.Millisecond)
		h.Crash(server)
		time.Sleep(10 * time.Millisecond) // The next call is not idempotent, and must not use the broken connection.
	}
	time.Sleep(time.Minute)
	return a, s
}

// Such crashes are what another follower causes before it is stopped.
func TestSubscriptionOutlastsThreeCrashesInARow(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		a, s := followCrashes(h, 2*time.Second)
		before := s.String()
		h.mustDo(a, "key", "count")
		testkit.Eventually(t, time.Minute, "the subscriber gets the event", func() bool { return s.String() != before })
	})
}

func TestSubscriptionEndsIfItMayHaveCrashedThreeNodes(t *testing.T) {
	forBothKinds(t, func(t *testing.T, h *harness) {
		if _, s := followCrashes(h, 0); !strings.Contains(s.String(), "3 nodes crashed while serving") {
			t.Errorf("the subscriber has %q", s)
		}
	})
}
