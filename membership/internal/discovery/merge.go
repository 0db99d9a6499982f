package discovery

import (
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/membership"
)

// mergeDetector detects that two groups of members with no common history have merged, which may be
// an operator's mistake.
//
// Invariant: first is zero exactly when theirs is empty.
type mergeDetector struct {
	mu         sync.Mutex
	theirs     []string  // newly seen members that are older than newProcessAge
	ours       []string  // the other members before the first of theirs appeared
	oldest     bool      // this node had run longer than all in ours, so it remembers the most
	first      time.Time // when the first of theirs appeared
	lastReturn time.Time // when a previously known member last returned
}

// newProcessAge is the age up to which a joining process counts as newly started, and not as a
// member of another group.
const newProcessAge = 30 * time.Second

// DetectMerge records a new member for the detection of cluster merges. Call it before adding the
// member to the roster.
func (c *Controller) DetectMerge(member *membership.Member, now time.Time) {
	if member.Name == c.cfg.Name || !c.Joined() {
		return
	}
	m := &c.merges
	m.mu.Lock()
	defer m.mu.Unlock()
	switch {
	case c.roster.KnowsName(member.Name):
		m.lastReturn = now
	case member.State == membership.StateJoining || now.Sub(membership.BootTime(member.Boot)) < newProcessAge:
	default:
		if len(m.theirs) == 0 {
			m.first = now
			m.ours, m.oldest = c.roster.Peers(c.cfg.Name, c.cfg.Meta.Boot)
		}
		m.theirs = append(m.theirs, member.Name)
	}
}

// merged returns the two groups, excluding this node, once wait has passed since a merge began. It
// returns nil if there is nothing for this node to report.
func (m *mergeDetector) merged(now time.Time, wait time.Duration) (ours, theirs []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.theirs) == 0 || now.Sub(m.first) < wait {
		return nil, nil
	}
	healed := m.lastReturn.After(m.first.Add(-wait)) // a known member returned too, so a partition has healed
	ours, theirs = m.ours, m.theirs
	m.ours, m.theirs, m.first = nil, nil, time.Time{}
	if healed || !m.oldest || len(ours) == 0 || len(theirs) < 2 {
		return nil, nil
	}
	return ours, theirs
}

// logMerge warns when two groups have merged. Only the oldest member of each group does so, because
// a member that started during a partition cannot distinguish a merge from healing.
func (c *Controller) logMerge() {
	ours, theirs := c.merges.merged(time.Now(), 2*c.tune.ProbeInterval)
	if theirs == nil {
		return
	}
	ours = append(ours, c.cfg.Name)
	slices.Sort(ours)
	slices.Sort(theirs)
	c.log.Warn().Str("cluster", c.cfg.Cluster).Int("ours", len(ours)).Strs("our_members", firstFew(ours)).
		Int("theirs", len(theirs)).Strs("their_members", firstFew(theirs)).
		Msg("two separate clusters have merged; if this is unintended, give them different names (--cluster)")
}

// firstFew returns the first few names.
func firstFew(names []string) []string { return names[:min(len(names), 5)] }
