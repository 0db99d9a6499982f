package scenario

import (
	"fmt"
	"maps"
	"slices"

	"github.com/meshnode/meshnode/internal/rpcspec"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// service is one of the services that the workload calls. Its two methods do the same. They differ
// in whether a call with an unknown outcome may be retried.
type service struct {
	name  string
	nodes []int // by index, ascending; nil: all serve it
	read  rpc.Method[workRequest, workReply]
	write rpc.Method[workRequest, workReply]
}

func newService(name string, nodes []int) *service {
	return &service{
		name: name, nodes: nodes,
		read:  rpc.NewMethod[workRequest, workReply](name+".Read", rpc.Idempotent()),
		write: rpc.NewMethod[workRequest, workReply](name + ".Write"),
	}
}

// on reports whether a node serves the service.
func (s *service) on(i int) bool {
	if s.nodes == nil {
		return true
	}
	_, found := slices.BinarySearch(s.nodes, i)
	return found
}

// defaultService is the service of a scenario that names none.
const defaultService = "sim"

// resolveServices returns the services of the scenario, by name.
func (s *Scenario) resolveServices() ([]*service, error) {
	if len(s.Services) == 0 {
		return []*service{newService(defaultService, nil)}, nil
	}
	total := s.Nodes + s.Workload.Clients
	for _, f := range s.Timeline {
		if f.Do == "add" {
			total += max(f.Count, 1) * max(f.Times, 1)
		}
	}
	all := make([]*service, 0, len(s.Services))
	for _, name := range slices.Sorted(maps.Keys(s.Services)) {
		if name == "" || len(name) > 64 || rpcspec.ServiceOf(name+".Read") != name {
			return nil, fmt.Errorf("services: bad name %q", name)
		}
		for _, c := range name {
			if c <= ' ' || c > '~' {
				return nil, fmt.Errorf("services: bad name %q", name)
			}
		}
		nodes, err := s.Services[name].resolve(total, s.zoneOf, nil)
		if err != nil {
			return nil, fmt.Errorf("services.%s: %w", name, err)
		}
		if len(nodes) == 0 {
			return nil, fmt.Errorf("services.%s: no node serves it", name)
		}
		all = append(all, newService(name, nodes))
	}
	return all, nil
}

// formerTables returns the tables of the services that a node routes by now, by name.
func (r *run) formerTables(n *node.Node) map[string]*router.Table {
	if n == nil || len(r.work.services) < 2 {
		return nil
	}
	all := make(map[string]*router.Table, len(r.work.services))
	for _, s := range r.work.services {
		all[s.name] = n.TableOf(s.name)
	}
	return all
}
