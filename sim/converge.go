package sim

import (
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/router"
)

// convergePoll is the polling interval of WaitConverged and Eventually, in virtual time.
const convergePoll = 20 * time.Millisecond

// WaitConverged waits until all running nodes are ready and have the same members, plans, rollouts
// and tables, with one owner per node that is not an observer, and none held down. It ignores paused nodes, which must
// have left the table. It returns how long it waited. If ctx is done first, the error says which
// nodes differ.
func (c *Cluster) WaitConverged(ctx context.Context) (time.Duration, error) {
	start := time.Now()
	for {
		reason := c.divergence()
		if reason == "" {
			return time.Since(start), nil
		}
		if !pause.Sleep(ctx, convergePoll) {
			return time.Since(start), fmt.Errorf("sim: not converged after %v: %s", time.Since(start), reason)
		}
	}
}

// divergence returns the reason why the cluster has not converged, or "" if it has. Besides the
// tables it compares the membership digests, because a restart does not change the table.
func (c *Cluster) divergence() string {
	tables := map[router.Fingerprint][]string{}
	digests := map[uint64][]string{}
	placements := map[uint64][]string{}
	var last *router.Table
	running := 0
	for i := range c.Len() {
		m := c.Member(i)
		n := c.Node(i)
		if n == nil || m.Paused() {
			continue
		}
		if !m.isObserver() {
			running++
		}
		if ready, reason := n.Ready(); !ready {
			return fmt.Sprintf("%s is not ready: %s", m.Name, reason)
		}
		last = n.ClusterTable()
		tables[last.Fingerprint()] = append(tables[last.Fingerprint()], m.Name)
		digest := n.Members().Digest
		digests[digest] = append(digests[digest], m.Name)
		_, digest = placementOf(n)
		placements[digest] = append(placements[digest], m.Name)
	}
	switch {
	case len(tables) > 1:
		return "tables differ: " + describeGroups(tables)
	case last != nil && last.Len() != running:
		return fmt.Sprintf("all tables have %d owners, but %d nodes run", last.Len(), running)
	case last != nil && slices.ContainsFunc(last.Members(), func(m router.Member) bool { return last.IsDemoted(m.Name) }):
		return "a flapping node is still demoted"
	case len(digests) > 1:
		return "tables match, but membership digests differ: " + describeGroups(digests)
	case len(placements) > 1:
		return "the services' tables, plans or rollouts differ: " + describeGroups(placements)
	}
	return ""
}

// describeGroups lists the nodes that have each table fingerprint or membership digest, shortest
// description first. It names at most four groups and three nodes in each.
func describeGroups[K ~uint64](tables map[K][]string) string {
	groups := make([]string, 0, len(tables))
	for f, names := range tables {
		sort.Strings(names)
		if len(names) > 3 {
			names = append(names[:3:3], fmt.Sprintf("%d others", len(names)-3))
		}
		groups = append(groups, fmt.Sprintf("%016x at %s", uint64(f), strings.Join(names, ", ")))
	}
	sort.Slice(groups, func(i, j int) bool { return len(groups[i]) < len(groups[j]) })
	if len(groups) > 4 {
		groups = append(groups[:4:4], fmt.Sprintf("%d others", len(groups)-4))
	}
	return strings.Join(groups, "; ")
}
