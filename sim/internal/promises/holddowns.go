package promises

import (
	"time"

	"github.com/meshnode/meshnode/membership"
)

// maxWaiverDelay is how long a server may stay held down after its service has begun to need it.
const maxWaiverDelay = 2 * time.Second

// checkHoldDowns checks that flap damping leaves each service two thirds of its servers, as a quorum needs.
func (w *Workload) checkHoldDowns() {
	now := time.Now()
	from := now.Add(-maxWaiverDelay)
	for _, service := range []string{registerService, cacheService, counterService, feedService, replicaService, jobsService} {
		held, running := w.countHeldServers(service, from)
		if 3*held <= running {
			w.enoughServedAt[service] = now
		}
		if w.conditions.onlyDeployedSince(from) {
			w.cfg.Check(invServing, w.enoughServedAt[service].After(from), "%d of the %d servers of %s are held down", held, running, service)
		}
	}
}

// countHeldServers counts the running servers of a service, and those among them that have been up since from but do not serve.
func (w *Workload) countHeldServers(service string, from time.Time) (held, running int) {
	for i := range w.cfg.Cluster.Len() {
		n := w.cfg.Cluster.Node(i)
		if n == nil || !w.conditions.serves(i, service) || !w.conditions.isRunning(i) {
			continue
		}
		running++
		if self, _ := n.Members().Find(n.Name()); self.State != membership.StateServing && w.conditions.upSince(i, from) {
			held++
		}
	}
	return held, running
}
