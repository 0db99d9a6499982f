package operator

import (
	"context"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

// unreachableNode fails every call.
type unreachableNode struct{ Node }

func (unreachableNode) Name() string { return "a" }

func (unreachableNode) Invoke(context.Context, *rpc.Call) error {
	return rpc.Errorf(rpc.Unavailable, "down")
}

func TestPollerIsSharedAndStopsWithItsLastSubscriber(t *testing.T) {
	t.Parallel()
	var all pollers
	who := rpc.Identity{Name: "console", Role: rpc.RoleRead}
	first, unsubscribeFirst := all.subscribe(unreachableNode{}, who)
	second, unsubscribeSecond := all.subscribe(unreachableNode{}, who)
	if first != second {
		t.Error("one identity has two pollers")
	}
	unsubscribeFirst()
	if len(all.byIdentity) != 1 {
		t.Error("the poller has stopped while it had a subscriber")
	}
	unsubscribeSecond()
	<-first.done
	if len(all.byIdentity) != 0 {
		t.Error("the stopped poller is kept")
	}
}
