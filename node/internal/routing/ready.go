package routing

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/meshnode/meshnode/membership"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// WhyNotReady describes the condition that keeps this node from being ready.
func (r *Router) WhyNotReady(v *View) string {
	switch {
	case r.stopped.Load():
		return "it has stopped"
	case r.Stopping():
		return "it is stopping"
	case r.Cluster() == nil:
		return "it was not started"
	}
	switch waiting := r.cfg.WhyWaiting(); {
	case waiting != "":
		return waiting
	case len(v.Members.Members) < r.MinMembers():
		return fmt.Sprintf("it sees %d of the %d members that it expects", len(v.Members.Members), r.MinMembers())
	case r.paused.Load():
		return WhyPaused
	case v.ownCertErr != nil:
		return fmt.Sprintf("its own certificate is no longer valid: %v", *v.ownCertErr)
	case v.trustErr != nil:
		return v.trustErr.Error()
	case v.pending() != "":
		return fmt.Sprintf("it is waiting to verify the identity of %s", v.pending())
	}
	switch serve := len(v.servingMembers()); {
	case serve == 0:
		return "there is no serving member to route to"
	case serve < r.MinMembers():
		return fmt.Sprintf("%d of %d expected members are serving", serve, r.MinMembers())
	}
	return "it has just joined"
}

// WhyPaused is the reason that a node gives for not being ready after a process pause.
const WhyPaused = "it was paused and is confirming that it is still a member"

// Paused reports whether this node has just resumed from a process pause, and must not serve keys
// even if its view is ready. now is the arrival time of the call.
func (r *Router) Paused(now time.Time) bool {
	cluster := r.cluster.Load()
	return cluster != nil && cluster.Paused(now)
}

// mayServe reports whether a node that has joined may serve and route keys: its identity is
// verified, and it is not recovering from a pause.
func (r *Router) mayServe(v *View) bool { return v.isSelfVerified() && !r.paused.Load() }

// Readiness reports whether this node is ready according to v and, if it is not, the reason.
func (r *Router) Readiness(v *View) (ready bool, why string) {
	if v.Ready && !r.Stopping() {
		return true, ""
	}
	return false, r.WhyNotReady(v)
}

func (r *Router) AwaitRoutable(ctx context.Context, service uint64, timeout time.Duration) error {
	var expired <-chan time.Time
	for v := r.View(); !v.Ready && !r.Stopping() && v.CheckServed(service) == nil; v = r.View() {
		if expired == nil {
			expired = time.After(timeout)
		}
		select {
		case <-v.Changed:
		case <-ctx.Done():
			return ctx.Err()
		case <-expired:
			return rpc.Errorf(rpc.Unavailable, "node %s is not ready: %s", r.cfg.Name, r.WhyNotReady(v))
		}
	}
	return nil
}

// CheckServed returns Unavailable if no member can serve a service and none is expected to soon:
// every member with handlers for it is on standby or an observer, and at least one is on standby.
// With observers alone it returns nil, because the servers may be restarting. If no member has
// handlers for the service, all members are considered. It also returns Unavailable if the service has lost its
// last member while others remain, which would answer Unimplemented.
func (v *View) CheckServed(service uint64) error {
	if v.IsOrphaned(service) && v.Table.Len() > 0 {
		return rpc.Errorf(rpc.Unavailable, "%s", WhyOrphaned)
	}
	if err, some := v.checkStandby(func(m *member.Info) bool { there, _ := m.Services.Has(service); return there }); some {
		return err
	}
	err, _ := v.checkStandby(func(*member.Info) bool { return true })
	return err
}

// checkStandby implements CheckServed for the members that counts selects. some reports whether it
// selected any.
func (v *View) checkStandby(counts func(*member.Info) bool) (err error, some bool) {
	standby, all := 0, 0
	for i := range v.Members.Members {
		m := &v.Members.Members[i]
		if !counts(m) {
			continue
		}
		all++
		switch m.State {
		case membership.StateStandby, membership.StateCordoned:
			standby++
		case membership.StateObserver:
		default:
			return nil, true
		}
	}
	if standby == 0 {
		return nil, all > 0
	}
	return rpc.Errorf(rpc.Unavailable, "no member serves: %d of %d are on standby or cordoned, and any others are observers", standby, all), true
}

// A view remembers up to maxOrphaned services without a member, each for orphanMemory. After that, a service counts as removed.
const (
	orphanMemory = 24 * time.Hour
	maxOrphaned  = 1024
)

// WhyOrphaned is the message of a call to a service for which IsOrphaned is true.
const WhyOrphaned = "no live member serves the service; its last one has crashed or left"

// IsOrphaned reports whether a service had members, and has none now.
func (v *View) IsOrphaned(service uint64) bool {
	if len(v.orphaned) == 0 {
		return false
	}
	since, ok := v.orphaned[service]
	return ok && time.Since(since) < orphanMemory
}

// orphansSince returns View.orphaned for v, whose placements are complete.
func (v *View) orphansSince(old *View) map[uint64]time.Time {
	orphaned := map[uint64]time.Time{}
	for id, since := range old.orphaned {
		if v.services[id] == nil && old.IsOrphaned(id) {
			orphaned[id] = since
		}
	}
	for id := range old.services {
		if v.services[id] == nil && len(orphaned) < maxOrphaned {
			orphaned[id] = time.Now()
		}
	}
	return orphaned
}

// HasOtherServer reports whether a verified member other than this node owns keys of a service, and can serve them.
func (v *View) HasOtherServer(service string) bool {
	return slices.ContainsFunc(v.Members.Members, func(m member.Info) bool {
		_, can := m.Services.Has(wire.ServiceID(service))
		return can && m.Name != v.Members.Self && m.State == membership.StateServing && v.IsVerified(m.Name)
	})
}
