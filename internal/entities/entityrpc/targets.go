package entityrpc

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/call/dispatch"
	"github.com/meshnode/meshnode/internal/call/outbound"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// targetMethod returns what one node declares for the kind that the request names.
var targetMethod = rpc.NewMethod[string, Target](Service+".Target", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleRead))

func (c *Catalog) serveTarget(_ context.Context, req any) (any, error) {
	name := *req.(*string)
	kind := c.hosted(name)
	if kind == nil {
		return nil, rpc.Errorf(rpc.NotFound, "this node has no kind %.128q", name)
	}
	return &kind.Target, nil
}

// MemberTarget is what a member declares for a kind.
type MemberTarget struct {
	Member string
	Target *Target // nil if the member has not answered
}

// survey is a request to all members of a kind. targets is valid once done is closed.
type survey struct {
	started time.Time
	table   router.Fingerprint
	done    chan struct{}
	targets []MemberTarget
}

// TargetsOf returns what the members that serve a local kind, except self, have declared at most maxAge ago. It asks
// them again as soon as the kind's table changes. The caller must not modify the result.
func (c *Catalog) TargetsOf(kind, self string, maxAge time.Duration) []MemberTarget {
	table := c.node.TableOf(kind)
	c.mu.Lock()
	s := c.surveys[kind]
	if s == nil || s.table != table.Fingerprint() || time.Since(s.started) >= maxAge {
		s = &survey{started: time.Now(), table: table.Fingerprint(), done: make(chan struct{})}
		for _, m := range table.Members() {
			if m.Name != self {
				s.targets = append(s.targets, MemberTarget{Member: m.Name})
			}
		}
		c.surveys[kind] = s
		go c.ask(s, kind)
	}
	c.mu.Unlock()
	<-s.done
	return s.targets
}

func (c *Catalog) ask(s *survey, kind string) {
	caller := outbound.PlusLatency(dispatch.IsolatedCaller{Caller: c.node})
	var calls sync.WaitGroup
	for i := range s.targets {
		calls.Go(func() {
			t := &s.targets[i]
			t.Target, _ = targetMethod.Call(context.Background(), caller, &kind, rpc.Peer(t.Member), rpc.Timeout(remoteTimeout))
		})
	}
	calls.Wait()
	close(s.done)
}
