package runner

import (
	"maps"
	"slices"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// service is one of the services that the workload calls. Its two methods have the same handler,
// but only read is idempotent.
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

// servedBy reports whether node i serves the service.
func (s *service) servedBy(i int) bool {
	if s.nodes == nil {
		return true
	}
	_, found := slices.BinarySearch(s.nodes, i)
	return found
}

// defaultService is the service of a scenario that names none.
const defaultService = "sim"

// serviceTables returns a node's current table for each service, or nil if there is only one
// service.
func (r *run) serviceTables(n *node.Node) map[string]*router.Table {
	if n == nil || len(r.work.services) < 2 {
		return nil
	}
	all := make(map[string]*router.Table, len(r.work.services))
	for _, s := range r.work.services {
		all[s.name] = n.TableOf(s.name)
	}
	return all
}

// newServices returns the services of a plan, sorted by name.
func newServices(nodes map[string][]int) (all []*service) {
	if len(nodes) == 0 {
		return []*service{newService(defaultService, nil)}
	}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		all = append(all, newService(name, nodes[name]))
	}
	return all
}
