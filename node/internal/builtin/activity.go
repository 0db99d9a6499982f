package builtin

import (
	"context"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/router"
)

func (s *service) activity(_ context.Context, req *admin.ActivityRequest) (*admin.ActivityReply, error) {
	v := s.Router.View()
	reply := &admin.ActivityReply{
		Node: s.Name, Boot: routing.FormatBoot(s.Boot), Cluster: s.Cluster,
		Fingerprint: v.Table.Fingerprint().String(), MembersDigest: router.Fingerprint(v.Members.Digest).String(),
		Partitions: v.Table.Params().Partitions, AgeSeconds: s.Router.Now().Seconds(), Serving: s.Router.Endpoint.Serving(),
		Methods: s.Stats.Methods.Activity(), Events: s.Router.Events(req.After),
		App: s.Router.App(), Proxy: s.proxyActivity(),
	}
	reply.Ready, reply.Why = s.Router.Readiness(v)
	reply.Services = s.Router.Services()
	return reply, nil
}

// proxyActivity reads the counters of the node's HTTP proxy, if it has one. Requests to the local
// app are not calls, so no method counts them. Failures are the 5xx responses that the proxy
// generated because no app answered.
func (s *service) proxyActivity() (counts admin.CallCounts) {
	if s.Router.App() == nil { // a proxy requires an app
		return counts
	}
	s.Metrics.EachCounter(func(family string, count uint64, labels []string) {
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
