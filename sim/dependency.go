package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/sim/internal/record"
	"github.com/meshnode/meshnode/sim/scenario"
)

// Dependency is a system outside the mesh that the nodes share, such as a database. Your test's fake holds its data, and wraps
// each of its methods in [Dependency.Call]. A crashed or paused process then has no effect on the fake, and Chaos injects outages.
//
//	db := sim.NewDependency("postgres") // List it in Config.Dependencies.
//	err := db.Call(ctx, n, func() error { rows[key] = value; return nil })
//
// Invariant: a Dependency is only a name. Each Cluster keeps its own state for it, so tests can share one.
type Dependency struct{ name string }

// NewDependency returns a dependency with a name for reports and saved schedules: up to 32 letters, digits, '-', '_' and '.'.
// Call it inside or outside a simulation.
func NewDependency(name string) *Dependency { return &Dependency{name} }

// ErrOutage is the error of a call during an outage. As with a real database, it does not say whether the call has had its effect.
var ErrOutage = errors.New("sim: the connection to the dependency has failed")

// Call runs f as a request of n's process, and returns the error of f. The round trip takes 0.4 to 1.2 ms of virtual time, and f runs
// in its middle. The functions of one dependency run one at a time, so they need no lock, and each is a
// transaction. f may sleep, but must not call the same dependency. Do not hold a sync.Mutex across Call; see [Test].
//
// A paused process neither sends nor receives. A request that was sent before a crash may still run, and a later one never does.
// After [Cluster.Stop], calls work for a further drain timeout. Partitions and other faults of the links do not affect them.
//
// Call also fails with [ErrOutage], with the error of ctx, or with [ErrDown] once the process has exited, as all do when the test ends.
// f may or may not have run then. Only after an outage with the mode [RunLate] can it run once Call has returned, on another
// goroutine. For that mode, let f use copies of the caller's buffers, and read what f has set only if Call returns nil.
func (d *Dependency) Call(ctx context.Context, n *node.Node, f func() error) error {
	p := processOf(n)
	if p == nil {
		panic("sim: Dependency.Call needs the node that Config.Setup has received, or another running node of the Cluster")
	}
	c := p.member.cluster
	server := c.dependencyNamed(d.name)
	if server == nil {
		panic(fmt.Sprintf("sim: add the dependency %q to Config.Dependencies", d.name))
	}
	var result error
	waitingSince := time.Now()
	err := server.call(ctx, p, func() {
		d.recordIfHeld(p, "runs", waitingSince)
		result = f()
		waitingSince = time.Now()
	})
	server.count(err == nil && result == nil)
	if err != nil {
		d.record(p, scenario.FailedCallEvent, err.Error(), "")
		return err
	}
	d.recordIfHeld(p, "gets its reply", waitingSince)
	return result
}

// record adds an event to the dependency's lane. Events that differ only in detail may be combined.
func (d *Dependency) record(p *process, event scenario.EventType, text, detail string) {
	text = fmt.Sprintf("from %s: %s", p.member.Name, text)
	p.member.cluster.recorder.print(record.Record{Type: record.Event, Node: d.name, Event: event, Group: text, Text: text + detail})
}

func (d *Dependency) recordIfHeld(p *process, what string, since time.Time) {
	const noticeable = 100 * time.Millisecond
	if waited := time.Since(since); waited >= noticeable {
		d.record(p, scenario.HeldCallEvent, what, fmt.Sprintf(" after %.1f s", waited.Seconds()))
	}
}

// OutageMode says what happens to a call during an outage. A call that hangs continues when the outage ends, unless its context
// is done or its process has exited by then.
type OutageMode string

const (
	// FailBefore fails a call with ErrOutage, and does not run its function.
	FailBefore OutageMode = scenario.FailBefore
	// FailAfter runs the function, and then fails the call with ErrOutage.
	FailAfter OutageMode = scenario.FailAfter
	// HangBefore delays the function.
	HangBefore OutageMode = scenario.HangBefore
	// HangAfter runs the function, and delays the reply.
	HangAfter OutageMode = scenario.HangAfter
	// RunLate is like HangBefore, but the function also runs if its caller has given up or exited. It then runs within a second after
	// the outage, so that a write can land after its retry. Chaos uses this mode only with ChaosConfig.LateWrites.
	RunLate OutageMode = scenario.RunLate
)

// Outage makes a dependency fail or hang for some nodes, until end is called. Without nodes it affects all, also those that join
// later. It panics if the mode is unknown, or if d is not in Config.Dependencies.
func (c *Cluster) Outage(d *Dependency, mode OutageMode, nodes ...int) (end func()) {
	server := c.dependencyNamed(d.name)
	if server == nil || !slices.Contains(scenario.OutageModes(), string(mode)) {
		panic(fmt.Sprintf("sim: an outage of %q with the mode %q; want one of Config.Dependencies, and one of %v", d.name, mode, scenario.OutageModes()))
	}
	whom := "all nodes"
	if len(nodes) > 0 {
		whom = fmt.Sprint(scenario.NodeNames(nodes))
	}
	c.recorder.event(d.name, scenario.FaultEvent, fmt.Sprintf("outage for %s: %s", whom, mode))
	endOutage := server.begin(mode, slices.Clone(nodes))
	return sync.OnceFunc(func() {
		c.recorder.event(d.name, scenario.FaultEvent, "the outage ends for "+whom)
		endOutage()
	})
}

// dependencyServer is the state of a Dependency in one Cluster.
//
// Invariant: a function runs only while its goroutine holds lock.
type dependencyServer struct {
	name string
	lock chan struct{} // A function may sleep, and a mutex would then stop virtual time.

	mu               sync.Mutex
	outages          []*outage // those that have not ended
	calls, succeeded int
}

type outage struct {
	mode  OutageMode
	nodes []int // empty: all
	ended chan struct{}
	late  []func() // each schedules a request whose caller has left; dependencyServer.mu guards it
}

// newDependencyServers fails unless each dependency has a name of its own, which no other lane of a report can have.
func newDependencyServers(dependencies []*Dependency) (servers []*dependencyServer, _ error) {
	valid := regexp.MustCompile(`^[\w.-]{1,32}$`)
	for i, d := range dependencies {
		switch {
		case d == nil || !valid.MatchString(d.name):
			return nil, fmt.Errorf("sim: Config.Dependencies[%d] needs a name of up to 32 letters, digits, '-', '_' and '.'", i)
		case scenario.IsNodeName(d.name), d.name == scenario.LogLane, slices.ContainsFunc(servers, func(s *dependencyServer) bool { return s.name == d.name }):
			return nil, fmt.Errorf("sim: the name %q of Config.Dependencies[%d] is taken; choose another", d.name, i)
		}
		servers = append(servers, &dependencyServer{name: d.name, lock: make(chan struct{}, 1)})
	}
	return servers, nil
}

// dependencyNamed returns nil if the cluster has no such dependency.
func (c *Cluster) dependencyNamed(name string) *dependencyServer {
	if i := slices.IndexFunc(c.dependencies, func(s *dependencyServer) bool { return s.name == name }); i >= 0 {
		return c.dependencies[i]
	}
	return nil
}

func (c *Cluster) dependencyNames() (names []string) {
	for _, server := range c.dependencies {
		names = append(names, server.name)
	}
	return names
}

func (s *dependencyServer) count(succeeded bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.calls++
	if succeeded {
		s.succeeded++
	}
}

// addCounts adds the calls so far to counts.
func (s *dependencyServer) addCounts(counts *scenario.Operations) {
	s.mu.Lock()
	defer s.mu.Unlock()
	counts.Add(scenario.Operations{DependencyCalls: s.calls, DependencySucceeded: s.succeeded})
}

func (s *dependencyServer) begin(mode OutageMode, nodes []int) (end func()) {
	o := &outage{mode: mode, nodes: nodes, ended: make(chan struct{})}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outages = append(s.outages, o)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.outages = slices.DeleteFunc(s.outages, func(other *outage) bool { return other == o })
		close(o.ended)
		for _, schedule := range o.late {
			schedule()
		}
	}
}

// outageFor returns nil unless an outage with that mode affects the process.
func (s *dependencyServer) outageFor(p *process, mode OutageMode) *outage {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range s.outages {
		if o.mode == mode && (len(o.nodes) == 0 || slices.Contains(o.nodes, p.member.Index)) {
			return o
		}
	}
	return nil
}

// call takes a round trip even if it fails, so that a caller which retries at once lets virtual time advance.
func (s *dependencyServer) call(ctx context.Context, p *process, f func()) (err error) {
	p.beginCall()
	defer func() { p.endCall(err != nil) }()
	err = mayContinue(ctx, p)
	p.sleepOneWayLatency()
	if err == nil {
		err = s.serve(ctx, p, f)
	}
	p.sleepOneWayLatency()
	return cmp.Or(mayContinue(ctx, p), err)
}

// mayContinue waits while the caller is paused, and fails if it has exited or given up.
func mayContinue(ctx context.Context, p *process) error {
	if !p.awaitRunning() {
		return ErrDown
	}
	return ctx.Err()
}

func (s *dependencyServer) serve(ctx context.Context, p *process, f func()) error {
	for o := s.outageFor(p, RunLate); o != nil; o = s.outageFor(p, RunLate) {
		if err := o.awaitEnd(ctx, p); err != nil {
			s.runAfter(o, p, f)
			return err
		}
	}
	if err := s.applyOutages(ctx, p, HangBefore, FailBefore); err != nil {
		return err
	}
	if err := s.runExclusively(ctx, p, f); err != nil {
		return err
	}
	return s.applyOutages(ctx, p, HangAfter, FailAfter)
}

// applyOutages applies the outages of two modes to a call.
func (s *dependencyServer) applyOutages(ctx context.Context, p *process, hang, fail OutageMode) error {
	for o := s.outageFor(p, hang); o != nil; o = s.outageFor(p, hang) {
		if err := o.awaitEnd(ctx, p); err != nil {
			return err
		}
	}
	if s.outageFor(p, fail) != nil {
		return ErrOutage
	}
	return nil
}

// awaitEnd waits for the outage to end. It fails if the caller gives up or exits first.
func (o *outage) awaitEnd(ctx context.Context, p *process) error {
	select {
	case <-o.ended:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-p.ctx.Done():
		return ErrDown
	}
}

// runAfter makes f run a random time after an outage, and so after the calls that have waited for its end.
func (s *dependencyServer) runAfter(o *outage, p *process, f func()) {
	const (
		soonest = 10 * time.Millisecond
		latest  = time.Second
	)
	p.mu.Lock()
	delay := soonest + time.Duration(p.delays.Int64N(int64(latest-soonest)))
	p.mu.Unlock()
	schedule := func() {
		time.AfterFunc(delay, func() {
			s.lock <- struct{}{}
			defer func() { <-s.lock }()
			f()
		})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if slices.Contains(s.outages, o) {
		o.late = append(o.late, schedule)
	} else {
		schedule()
	}
}

// runExclusively drops a request that must wait until its caller has exited or given up.
func (s *dependencyServer) runExclusively(ctx context.Context, p *process, f func()) error {
	select {
	case s.lock <- struct{}{}:
	default:
		select {
		case s.lock <- struct{}{}:
		case <-ctx.Done():
			return ctx.Err()
		case <-p.ctx.Done():
			return ErrDown
		}
	}
	defer func() { <-s.lock }()
	f()
	return nil
}
