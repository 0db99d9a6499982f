package devcmd

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/cmd/meshnode/internal/cli"
	"github.com/meshnode/meshnode/cmd/meshnode/internal/render"
	"github.com/meshnode/meshnode/rpc"
)

// maxGroups limits how many groups of processes an error lists.
const maxGroups = 4

// statusGroup is a set of processes with the same status.
type statusGroup struct {
	key   string
	all   string // the status, worded for several processes
	names []string
	first *processStatus
}

// disagreement returns an error that explains why the cluster has not converged. Its length does
// not grow with the cluster size.
func (s *snapshot) disagreement(timeout time.Duration, failed bool) error {
	what := "the nodes did not agree within " + render.Duration(timeout)
	if failed {
		what = "a process exited before the cluster converged"
	}
	groups := s.groups()
	parts := make([]string, 0, maxGroups+1)
	for i, c := range groups {
		if i == maxGroups {
			parts = append(parts, fmt.Sprintf("and %s more in other states", render.Plural(s.rest(groups[i:]), "process", "processes")))
			break
		}
		parts = append(parts, c.text(len(s.procs)))
	}
	return cli.Failf(rpc.DeadlineExceeded, "%s: %s", what, strings.Join(parts, "; "))
}

func (s *snapshot) rest(groups []statusGroup) (n int) {
	for _, c := range groups {
		n += len(c.names)
	}
	return n
}

// groups groups the processes by status. Exited processes come first, then the largest groups.
func (s *snapshot) groups() []statusGroup {
	var groups []statusGroup
	for i := range s.procs {
		p := &s.procs[i]
		key, all := p.groupKey()
		at := slices.IndexFunc(groups, func(c statusGroup) bool { return c.key == key })
		if at < 0 {
			at = len(groups)
			groups = append(groups, statusGroup{key: key, all: all, first: p})
		}
		groups[at].names = append(groups[at].names, p.name)
	}
	slices.SortStableFunc(groups, func(a, b statusGroup) int {
		if a.first.exit != "" || b.first.exit != "" {
			return strings.Compare(b.first.exit, a.first.exit)
		}
		return len(b.names) - len(a.names)
	})
	return groups
}

// groupKey returns a key that is equal for processes with the same status, and that status worded
// for several processes.
func (p *processStatus) groupKey() (key, all string) {
	switch {
	case p.exit != "":
		return "exited", "have exited"
	case p.ping == nil:
		return "silent", "do not answer"
	case !p.ping.Ready:
		return "joining", "are not ready"
	}
	all = fmt.Sprintf("are ready, see %d members, have table %s", p.ping.Members, p.ping.Fingerprint)
	return fmt.Sprintf("%s %d %s", all, p.ping.Owners, p.ping.MembersDigest), all
}

// text describes the group. all is the total number of processes.
func (c *statusGroup) text(all int) string {
	if len(c.names) == 1 {
		return c.names[0] + " " + c.first.describe()
	}
	text := fmt.Sprintf("%d of %d %s: %s", len(c.names), all, c.all, render.Join(c.names, render.MaxNames))
	if c.first.ping != nil && c.first.ping.Ready {
		return text
	}
	return text + " (" + c.names[0] + " " + c.first.describe() + ")"
}
