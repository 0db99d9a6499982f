package discovery

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/internal/control/lookup"
	"github.com/meshnode/meshnode/membership/member"
)

// JoinAddrs joins the processes at some addresses. See gossip.Cluster.JoinAddrs.
func (c *Controller) JoinAddrs(ctx context.Context, addrs []string) error {
	seeds, err := parseSeeds(addrs)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	names := lookup.New(c.cfg.Network, c.tune.ProbeTimeout, nil)
	defer names.Close()

	tried := map[netip.AddrPort]bool{}
	untried := func(answers []lookup.Answer) []target {
		targets, _ := c.targetsOf(answers)
		return slices.DeleteFunc(targets, func(t target) bool { return tried[t.addr] })
	}
	var failed seedErrors
	names.Refresh(ctx, seeds)
	for {
		answers := names.Await(ctx, func(answers []lookup.Answer) bool { return len(untried(answers)) > 0 })
		targets := untried(answers)
		if len(targets) == 0 {
			_, unresolved := c.targetsOf(answers)
			if failed = append(failed, unresolved...); len(failed) == 0 {
				return nil // Each address is this node's own.
			}
			if ctx.Err() != nil {
				return fmt.Errorf("%w: %w", ctx.Err(), failed)
			}
			return failed
		}
		refused, isJoined := c.joinAll(ctx, targets)
		if isJoined {
			return c.hooks.Sync(ctx)
		}
		failed = append(failed, refused...)
		for _, t := range targets {
			tried[t.addr] = true
		}
	}
}

// joinAll joins each target that is not a member yet. It reports whether any of them is a member afterwards, and returns the
// errors of the others, except for this node itself.
func (c *Controller) joinAll(ctx context.Context, targets []target) (failed seedErrors, isJoined bool) {
	var wg sync.WaitGroup
	defer wg.Wait()
	results := c.preferJoined(c.probeAll(ctx, targets, &wg), len(targets), &wg)
	for range targets {
		out := <-results
		if listEachOther := c.isMember(out.peer) && out.peer.listsSelf; out.err == nil && !listEachOther {
			if out.err = c.joinUnlessDeferred(ctx, out.peer); out.err == nil {
				c.recordJoin(out.peer)
				pause.Wake(c.join.wake) // discoveryLoop may be backing off, or have to announce this node again.
			}
		}
		if out.err == nil {
			isJoined = true
		} else if !errors.Is(out.err, errSelf) {
			failed = append(failed, targets[out.index].failed(out.err))
		}
	}
	return failed, isJoined
}

// joinUnlessDeferred is joinPeer, but while this node's join is deferred, it refuses a peer that is still joining. That peer may be
// waiting for the same cluster, and together the two would form a second one.
func (c *Controller) joinUnlessDeferred(ctx context.Context, p peer) error {
	if !p.clusterExists && c.join.deferred() {
		return fmt.Errorf("%w: %q is still joining, and this node joins only an established cluster", errNotAccepted, p.id.Name)
	}
	return c.joinPeer(ctx, p)
}

func parseSeeds(texts []string) (seeds []member.Seed, _ error) {
	for _, text := range texts {
		seed, err := member.ParseSeed(text)
		if err != nil {
			return nil, err
		}
		seeds = append(seeds, seed)
	}
	return seeds, nil
}
