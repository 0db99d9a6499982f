package node

import (
	"context"
	"time"

	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/rpc"
)

// Activity returns what a node does: the calls that it serves and makes, and what it has noticed
// lately. Whoever asks again learns what has happened in between.
var Activity = rpc.NewMethod[ActivityRequest, ActivityReply]("mesh.Activity", rpc.Idempotent(), rpc.Requires(rpc.RoleRead))

type (
	// ActivityRequest says which events the caller knows.
	ActivityRequest struct {
		After uint64 `json:"after,omitempty"` // the Seq of the last one; 0: none
	}
	// ActivityReply is what a node does. Its counters count from the start of the node's process.
	ActivityReply struct {
		Node          string           `json:"node"`
		Boot          string           `json:"boot"` // boot id of its process, 16 hex digits
		Cluster       string           `json:"cluster"`
		Ready         bool             `json:"ready"`
		Why           string           `json:"why,omitempty"` // what it waits for, if not ready
		Fingerprint   string           `json:"fingerprint"`   // of its table, 16 hex digits
		MembersDigest string           `json:"members_digest"`
		Partitions    uint32           `json:"partitions"`
		AgeSeconds    float64          `json:"age_s"`              // since the start, to compare two replies
		Serving       int              `json:"serving"`            // calls of peers and clients that it is serving now
		Services      []string         `json:"services,omitempty"` // with handlers, by name
		Methods       []MethodActivity `json:"methods"`            // by name; "other" is all beyond the first 200
		Events        []Event          `json:"events"`             // the oldest first
		App           *AppStatus       `json:"app,omitempty"`      // nil: the node has no app
		// Proxy counts the responses of the node's HTTP proxy. Failed has those that no app gave.
		Proxy CallCounts `json:"proxy"`
	}
	// MethodActivity counts the calls of one method.
	MethodActivity struct {
		Method string     `json:"method"`
		Served CallCounts `json:"served"` // by handlers of the node
		Made   CallCounts `json:"made"`   // by the node, each once, however many attempts it took
	}
	// CallCounts counts calls by how they ended and how long they took.
	CallCounts struct {
		Calls  uint64            `json:"calls"`
		Failed map[string]uint64 `json:"failed,omitempty"` // by code
		// Took has the calls that were timed: all that were made, and those served by handlers that
		// are not inline.
		Took []TimeCount `json:"took,omitempty"`
	}
	// TimeCount says how many calls took less than Below, and no less than the Below before it.
	TimeCount struct {
		Below time.Duration `json:"below_ns"`
		Calls uint64        `json:"calls"`
	}
)

func (n *Node) activity(_ context.Context, req *ActivityRequest) (*ActivityReply, error) {
	v := n.routing.view.Load()
	reply := &ActivityReply{
		Node: n.cfg.Name, Boot: bootText(n.boot), Cluster: n.cfg.Cluster,
		Fingerprint: v.table.Fingerprint().String(), MembersDigest: router.Fingerprint(v.members.Digest).String(),
		Partitions: v.table.Params().Partitions, AgeSeconds: n.since().Seconds(), Serving: n.endpoint.Serving(),
		Methods: n.methods.activity(), Events: n.routing.journal.since(req.After),
		App: n.appStatus(), Proxy: n.proxyActivity(),
	}
	reply.Ready, reply.Why = n.routing.readyBy(v)
	n.routing.announcedMu.Lock()
	reply.Services = n.routing.announced.served.all()
	n.routing.announcedMu.Unlock()
	return reply, nil
}

// activity returns the counters of the methods that had calls, by name. There are maxMethods and
// one for all others at most.
func (m *methods) activity() []MethodActivity {
	list := []MethodActivity{}
	for _, s := range m.sorted() {
		if one := s.activity(); one.Served.Calls+one.Made.Calls > 0 {
			list = append(list, one)
		}
	}
	return list
}

func (m *methodStats) activity() MethodActivity {
	one := MethodActivity{Method: m.name}
	m.served.each(func(code string, n uint64) { one.Served.add(code, n) })
	m.eachMade(func(_ rpc.DestKind, code string, n uint64) { one.Made.add(code, n) })
	one.Served.Took, one.Made.Took = timesOf(&m.running), timesOf(&m.took)
	return one
}

func (c *CallCounts) add(code string, n uint64) {
	c.Calls += n
	if code == rpc.OK.String() {
		return
	}
	if c.Failed == nil {
		c.Failed = make(map[string]uint64)
	}
	c.Failed[code] += n
}

// timesOf returns the buckets of a histogram that are not empty.
func timesOf(h *metrics.Histogram) (times []TimeCount) {
	var s metrics.Snapshot
	h.Snapshot(&s)
	for i, n := range s.Counts {
		if n > 0 {
			times = append(times, TimeCount{metrics.UpperBound(i), n})
		}
	}
	return times
}
