package server

import (
	"maps"
	"slices"
	"sync"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/node/adminrpc"
	"github.com/meshnode/meshnode/internal/observability/metrics"
	"github.com/meshnode/meshnode/internal/traffic/admission"
	"github.com/meshnode/meshnode/node/internal/stats"
	"github.com/meshnode/meshnode/rpc"
)

// serviceLoads has the queues of each service that this node serves.
type serviceLoads struct {
	memory admission.Memory

	mu  sync.Mutex
	all map[string]*serviceLoad
}

// serviceLoad holds the admission queues of one service, such as a kind.
//
// The calls of each method have their own queue. The messages and timers of all methods share one.
type serviceLoad struct {
	callQueues      *admission.Group
	backgroundQueue *admission.Queue
	calls           classStats
	background      classStats
}

// classStats counts what has happened to the calls of a service, or to its background work.
type classStats struct {
	shed metrics.Counter
	wait metrics.Histogram
}

// record counts a call that has ended.
func (c *classStats) record(call *rpcstate.InfoState) {
	if call.Shed {
		c.shed.Add(1)
	} else if call.Waited > 0 {
		c.wait.Observe(call.Waited)
	}
}

func (l *serviceLoads) of(service string) *serviceLoad {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all[service] == nil {
		load := new(serviceLoad)
		load.callQueues = admission.NewGroup(func() *admission.Queue { return admission.NewCallQueue(l.memory) })
		load.backgroundQueue = admission.NewBackgroundQueue(l.memory, load.callsWait)
		if l.all == nil {
			l.all = map[string]*serviceLoad{}
		}
		l.all[service] = load
	}
	return l.all[service]
}

// queueOf returns the queue for the calls of a method, or nil if they need no slot.
func (l *serviceLoad) queueOf(spec *rpc.Spec) *admission.Queue {
	if spec.Unlimited() || spec.IsStream() {
		return nil
	}
	return l.callQueues.Of(spec.Name())
}

func (l *serviceLoad) callsWait() bool { return l.callQueues.Stats().Waiting > 0 }

// SetConcurrency caps the messages and timers of a service that run on this node at once. 0 removes the cap.
func (s *Server) SetConcurrency(service string, slots int) {
	s.loads.of(service).backgroundQueue.SetMax(slots)
}

// Load describes the calls of one service on this node, or its background work.
type Load struct {
	Service    string
	Background bool
	admission.Stats
	Shed uint64
	Wait *metrics.Histogram
}

// Loads returns the load of each service that has queues for calls, or has run background work, sorted by its name.
func (s *Server) Loads() (all []Load) {
	s.loads.mu.Lock()
	defer s.loads.mu.Unlock()
	for _, service := range slices.Sorted(maps.Keys(s.loads.all)) {
		l := s.loads.all[service]
		if l.callQueues.Len() > 0 {
			all = append(all, Load{Service: service, Stats: l.callQueues.Stats(), Shed: l.calls.shed.Load(), Wait: &l.calls.wait})
		}
		if l.backgroundQueue.Used() {
			all = append(all, Load{Service: service, Background: true, Stats: l.backgroundQueue.Stats(), Shed: l.background.shed.Load(), Wait: &l.background.wait})
		}
	}
	return all
}

// LoadActivity returns adminrpc.ActivityReply.Loads.
func (s *Server) LoadActivity() (all []adminrpc.ServiceLoad) {
	s.loads.mu.Lock()
	defer s.loads.mu.Unlock()
	for _, service := range slices.Sorted(maps.Keys(s.loads.all)) {
		l := s.loads.all[service]
		background := l.backgroundQueue.Stats()
		one := adminrpc.ServiceLoad{
			Service:           service,
			Waiting:           l.callQueues.Stats().Waiting,
			Shed:              l.calls.shed.Load(),
			Waited:            stats.TimesOf(&l.calls.wait),
			BackgroundRunning: background.Running,
			BackgroundWaiting: background.Waiting,
		}
		hasQueuedCalls := one.Waiting > 0 || one.Shed > 0 || len(one.Waited) > 0
		if hasQueuedCalls || background.Running+background.Waiting > 0 {
			all = append(all, one)
		}
	}
	return all
}

func (l Load) class() string {
	if l.Background {
		return "background"
	}
	return "call"
}

func (s *Server) collectLoads(sink *metrics.Sink) {
	loads := s.Loads()
	sink.Family("meshnode_slots_running", "Calls, or messages and timers, that hold a slot of a kind or an app's service.", "service", "class")
	for _, l := range loads {
		sink.Gauge(float64(l.Running), l.Service, l.class())
	}
	sink.Family("meshnode_slots_waiting", "Calls, or messages and timers, that wait on this node for a slot. Waiting calls mean a burst or an overload.", "service", "class")
	for _, l := range loads {
		sink.Gauge(float64(l.Waiting), l.Service, l.class())
	}
	sink.Family("meshnode_slots_wait_seconds", "Time spent waiting for a slot and for the entity's turn, by those that had to wait. Calls are shed as it nears their timeout.", "service", "class")
	for _, l := range loads {
		sink.Histogram(l.Wait, l.Service, l.class())
	}
	sink.Family("meshnode_slots_shed_total", "Work that was not executed because of overload. Alert on the class call. Background work only returns to the store.", "service", "class")
	for _, l := range loads {
		sink.Counter(l.Shed, l.Service, l.class())
	}
}
