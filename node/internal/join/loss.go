package join

import "slices"

// withholdWhileLossy leaves this node's keys to other servers while gossip says that its network loses packets. It runs until
// the node stops.
func (j *Joiner) withholdWhileLossy() {
	var withheld []string
	for {
		v := j.router.View()
		var next []string
		if self, _ := v.Members.Find(j.cfg.Name); self.LossPercent > 0 {
			next = slices.DeleteFunc(j.announcer.Offered(), func(service string) bool { return !v.HasEnoughOtherServers(service) })
		}
		if !slices.Equal(next, withheld) {
			withheld = next
			j.announcer.Withhold(withheld)
		}
		select {
		case <-v.Changed:
		case <-j.ctx.Done():
			return
		}
	}
}
