package node

import (
	"slices"

	"github.com/meshnode/meshnode/internal/metrics"
)

// AppStatus is the health of an app that runs in its own process and serves through this node.
//
// Invariant: Reason is empty exactly when Healthy is set.
type AppStatus struct {
	Healthy  bool   `json:"healthy"`
	Reason   string `json:"reason,omitempty"` // such as "the app exited with status 1"
	Restarts uint64 `json:"restarts"`         // how often the app exited and had to be restarted
}

// SetAppStatus publishes the health of the node's app: in Readiness, the metrics, mesh.Ping and
// mesh.Activity, and by gossip in mesh.Members of every member. It does not affect routing; use
// SetServiceServing to move keys away from an unhealthy app. It may be called before Start.
func (n *Node) SetAppStatus(status AppStatus) {
	// Gossip always has room for the flag, so this fails only after the node has left.
	_ = n.routing.setServing(func(a *announcement) {
		n.routing.app.Store(&status)
		a.appUnhealthy = !status.Healthy
	})
}

// Readiness is the result of a readiness probe: the node is Ready, and its app, if it has one, is
// healthy. A node that fails only because of its app still routes and forwards calls.
func (n *Node) Readiness() (ready bool, why string) {
	ready, why = n.Ready()
	if app := n.routing.app.Load(); ready && app != nil {
		return app.Healthy, app.Reason
	}
	return ready, why
}

// AppServices returns the services that connected MessagePack-RPC clients serve now, sorted.
func (n *Node) AppServices() (services []string) {
	for service, p := range n.serving.programs.all.Range {
		if p.(*program) != nil {
			services = append(services, service.(string))
		}
	}
	slices.Sort(services)
	return services
}

// appStatus returns a copy of the app's status, or nil if the node has no app.
func (n *Node) appStatus() *AppStatus {
	if app := n.routing.app.Load(); app != nil {
		return new(*app)
	}
	return nil
}

func (n *Node) collectApp(s *metrics.Sink) {
	app := n.routing.app.Load()
	if app == nil {
		return
	}
	s.Family("meshnode_app_healthy", "1 while the node's app is healthy, otherwise 0. Nodes without an app do not have this metric.")
	s.Gauge(oneIf(app.Healthy))
	s.Family("meshnode_app_restarts_total", "Times that the node's app exited and had to be restarted. A steady increase means a crash loop.")
	s.Counter(app.Restarts)
}

// proxyActivity reads the counters of the node's HTTP proxy, if it has one. Requests to the local
// app are not calls, so no method counts them. Failures are the 5xx responses that the proxy
// generated because no app answered.
func (n *Node) proxyActivity() (counts CallCounts) {
	if n.routing.app.Load() == nil { // a proxy requires an app
		return counts
	}
	n.methods.mu.Lock()
	collectors := slices.Clone(n.methods.more)
	n.methods.mu.Unlock()
	for _, c := range collectors {
		proxy, ok := c.Collector.(metrics.Collect)
		if !ok {
			continue
		}
		proxy.EachCounter(func(family string, count uint64, labels []string) {
			switch {
			case family == "meshnode_proxy_responses_total":
				counts.Calls += count
			case family == "meshnode_proxy_problems_total" && labels[0] >= "500":
				if counts.Failed == nil {
					counts.Failed = make(map[string]uint64)
				}
				counts.Failed["HTTP "+labels[0]] += count
			}
		})
	}
	return counts
}
