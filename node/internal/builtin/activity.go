package builtin

import (
	"context"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
)

func (n *service) activity(_ context.Context, req *admin.ActivityRequest) (*admin.ActivityReply, error) {
	v := n.Router.View()
	reply := &admin.ActivityReply{
		Node: n.Name, Boot: routing.FormatBoot(n.Boot), Cluster: n.Cluster,
		Fingerprint: v.Table.Fingerprint().String(), MembersDigest: router.Fingerprint(v.Members.Digest).String(),
		Partitions: v.Table.Params().Partitions, AgeSeconds: n.Router.Now().Seconds(), Serving: n.Router.Endpoint.Serving(),
		Methods: n.Stats.Methods.Activity(), Events: n.Router.Events(req.After),
		App: n.Router.App(), Proxy: n.proxyActivity(),
	}
	reply.Ready, reply.Why = n.Router.Readiness(v)
	reply.Services = n.Router.Services()
	return reply, nil
}

// proxyActivity reads the counters of the node's HTTP proxy, if it has one. Requests to the local
// app are not calls, so no method counts them. Failures are the 5xx responses that the proxy
// generated because no app answered.
func (n *service) proxyActivity() (counts admin.CallCounts) {
	if n.Router.App() == nil { // a proxy requires an app
		return counts
	}
	n.Metrics.EachCounter(func(family string, count uint64, labels []string) {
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
	return counts
}
