package join

import (
	"slices"
	"time"

	"github.com/meshnode/meshnode/node/internal/routing"
)

// withholdWhileLossy leaves this node's keys to other servers while gossip says that its network loses packets. It runs until
// the node stops.
func (j *Joiner) withholdWhileLossy() {
	const recheckInterval = time.Second
	var withheld []string
	for {
		v := j.router.View()
		var next []string
		var recheck <-chan time.Time
		if self, _ := v.Members.Find(j.cfg.Name); self.LossPercent > 0 {
			next = j.servicesToWithhold(v, withheld)
			recheck = time.After(recheckInterval) // The peers' answers change no view.
		}
		if !slices.Equal(next, withheld) {
			withheld = next
			j.announcer.Withhold(withheld)
		}
		select {
		case <-v.Changed:
		case <-recheck:
		case <-j.ctx.Done():
			return
		}
	}
}

// servicesToWithhold returns the services that have enough other servers. A node that loses packets sometimes declares a healthy
// member dead. So while a peer sees more members than v has, a service that is withheld already needs only one other server in v.
func (j *Joiner) servicesToWithhold(v *routing.View, withheld []string) []string {
	cluster := j.router.Cluster()
	missesMembers := cluster != nil && cluster.MembersSeenByPeer() > len(v.Members.Members)
	return slices.DeleteFunc(j.announcer.Offered(), func(service string) bool {
		staysWithheld := missesMembers && slices.Contains(withheld, service) && v.HasOtherServer(service)
		return !staysWithheld && !v.HasEnoughOtherServers(service)
	})
}
