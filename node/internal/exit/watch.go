package exit

import (
	"slices"
	"strings"
	"time"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
)

const (
	watchersPerProcess = 2
	// redialInterval is how soon a watcher replaces a connection that was closed, such as for being idle.
	redialInterval = time.Second
)

// neighbors returns the members that directly follow a member in the order of names, if step is 1, or precede it, if step is -1.
// It skips those that are omitted, so that others take over their part.
func neighbors(v *routing.View, name string, step int) (found []member.Info) {
	members := v.Members.Members
	at, _ := slices.BinarySearchFunc(members, name, func(m member.Info, name string) int { return strings.Compare(m.Name, name) })
	for distance := 1; distance < len(members) && len(found) < watchersPerProcess; distance++ {
		if m := members[(at+step*distance+len(members))%len(members)]; !v.HasProvedExit(m.Name) {
			found = append(found, m)
		}
	}
	return found
}

// witnesses returns the members that this node asks about a process. A watcher asks all members that need the proof, and those ask only
// the watchers. So the number of calls is proportional to that of the members.
func witnesses(v *routing.View, process string) (names []string) {
	self := v.Members.Self
	watchers := neighbors(v, process, -1)
	isWatcher := func(name string) bool {
		return slices.ContainsFunc(watchers, func(w member.Info) bool { return w.Name == name })
	}
	asksAll := isWatcher(self)
	for i := range v.Members.Members {
		m := &v.Members.Members[i]
		if m.Name != self && m.Name != process && !v.HasProvedExit(m.Name) && (isWatcher(m.Name) || asksAll && m.HasState) {
			names = append(names, m.Name)
		}
	}
	return names
}

// Watch keeps a connection to each of the two next members that has state, until the node stops. It uses the spare one, which
// rarely carries calls.
func (pr *Prover) Watch() {
	for {
		v := pr.router.View()
		var redial <-chan time.Time
		for _, m := range neighbors(v, v.Members.Self, 1) {
			if p := v.Peers[m.Name]; p != nil && m.HasState && v.Joined && !pr.router.Stopping() {
				p.Spare().Connect()
				redial = time.After(redialInterval)
			}
		}
		select {
		case <-v.Changed:
		case <-redial:
		case <-pr.ctx.Done():
			return
		}
	}
}
