package discovery

import (
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership/member"
)

// restartWindow is how long after a member's departure its address is probed by TCP for a restart.
const restartWindow = 5 * time.Minute

// maxBeacons limits the beacons sent per watch interval.
const maxBeacons = 64

func (c *Controller) watchInterval() time.Duration { return 2 * c.tune.ProbeInterval }

// watchRestarts looks for restarted members at their old addresses. A member that restarts without
// seeds or known peers cannot find the cluster itself, so the two live members that follow it in
// name order watch its address.
//
// While the member is remembered, they send beacons, which are empty gossip packets, unless a
// foreign cluster answers there. A node that receives a beacon while listening joins the sender.
// During restartWindow, or indefinitely if UDP is blocked, they also probe the address by TCP,
// which is slow if it drops all traffic.
//
// Live members get beacons too. A quick restart goes undetected, and SWIM's probes are random, so
// the new process might otherwise receive nothing while it listens.
func (c *Controller) watchRestarts() {
	if !c.Joined() || c.hooks.HasLeft() {
		return
	}
	c.probeAbsent()
	departed := c.roster.WatchedDeparted(c.cfg.Name)
	foreign := func(m member.Info) bool { return c.candidates.foreignLog.Recently(m.Addr.String(), time.Now()) }
	watched := append(c.roster.WatchedLive(c.cfg.Name), slices.DeleteFunc(slices.Clone(departed), foreign)...)
	for _, m := range watched[:min(len(watched), maxBeacons)] {
		c.list.SendBeacon(m.Addr)
	}
	if !c.hooks.UDPBlocked() {
		departed = slices.DeleteFunc(departed, func(m member.Info) bool { return time.Since(m.Since) > restartWindow })
	}
	if len(departed) == 0 || !c.candidates.probingDeparted.CompareAndSwap(false, true) {
		return
	}
	departed = departed[:min(len(departed), maxWatchProbes)]
	c.tasks.Go(func() {
		defer c.candidates.probingDeparted.Store(false)
		targets := make([]target, len(departed))
		for i, m := range departed {
			targets[i] = memberTarget(m)
		}
		for i, err := range c.reconnect(targets...) {
			if errors.Is(err, member.ErrClusterMismatch) {
				c.roster.Forget(departed[i].Name) // another process has its address now
			}
		}
	})
}

// absentPeers holds the seeds and known peers that recently did not answer. They are probed every
// watch interval, because a node that starts there may have no way to find this one, and listens
// only briefly before it bootstraps.
//
// Invariant: list has at most maxWatchProbes targets, without duplicates.
type absentPeers struct {
	mu   sync.Mutex
	list []absentPeer
}

type absentPeer struct {
	target
	until time.Time // expiry; heal extends it while the target stays a seed or known peer
}

// noteAbsence adds t to the absent peers if err means that it did not answer and the list has room.
// Otherwise it removes t.
func (c *Controller) noteAbsence(t target, err error) {
	a := &c.candidates.absent
	a.mu.Lock()
	defer a.mu.Unlock()
	a.list = slices.DeleteFunc(a.list, func(p absentPeer) bool { return p.addr == t.addr })
	if unanswered(err) && !errors.Is(err, errLoopsBack) && len(a.list) < maxWatchProbes {
		a.list = append(a.list, absentPeer{t, time.Now().Add(4 * c.tune.HealInterval)})
	}
}

// probeAbsent starts reconnecting to the absent peers in the background. Large clusters skip it,
// because their many members together run heal often enough.
func (c *Controller) probeAbsent() {
	a := &c.candidates.absent
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.list) == 0 || c.roster.Others(c.cfg.Name) >= LargeCluster {
		return
	}
	live := c.roster.Addrs()
	a.list = slices.DeleteFunc(a.list, func(p absentPeer) bool { return live[p.addr] || time.Now().After(p.until) })
	for _, p := range a.list {
		c.tasks.Go(func() { c.reconnect(p.target) })
	}
}
