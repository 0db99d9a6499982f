package scenario

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"runtime"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/meshnode/meshnode/internal/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/router"
	"github.com/meshnode/meshnode/sim"
)

// Options configure a run.
type Options struct {
	// Trace receives the events of the run as text. It may be nil.
	Trace io.Writer
	// Logger receives the logs of the nodes.
	Logger zerolog.Logger
	// Progress is called regularly, in real time, with the progress of the run. It may be nil.
	Progress func(at, total time.Duration)
	// Stall is how long, in real time, virtual time may stand still. 0 means a minute.
	Stall time.Duration
	// Stalled is called when virtual time has stood still for too long. If it is nil, the run
	// panics instead.
	Stalled func(err error, stacks []byte)
	// StopAtBroken ends the run soon after the first invariant has broken.
	StopAtBroken bool
}

// Run runs a scenario in virtual time. It returns an error only if the scenario could not be run.
// Broken invariants are in the result.
func Run(s *Scenario, opts Options) (*Result, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}
	own := *s
	if own.Seed == 0 {
		own.Seed = 1
	}
	wall := time.Now()
	var result *Result
	var failed error
	if err := opts.bubble(&own, func() { result, failed = inside(&own, &opts) }); err != nil {
		return nil, err
	}
	if failed != nil {
		return nil, failed
	}
	result.WallS = time.Since(wall).Seconds()
	result.Ratio = result.VirtualS / max(result.WallS, 1e-9)
	return result, nil
}

// run is the state of a running scenario.
type run struct {
	scenario *Scenario
	opts     *Options
	cluster  *sim.Cluster
	began    time.Time // start of the run
	start    time.Time // start of the script, when the nodes had joined
	truth    *truth
	check    *checker
	trace    *trace
	work     *workload
	tables   *tables
	series   *sampler
	book     *addressBook
	stopped  context.CancelFunc // ends the script early

	mu     sync.Mutex
	faults []FaultRecord
	joinS  float64

	virtual time.Duration // length of the run, without the wait for leftovers

	calmed calmTime

	processes processes
	acts      sync.WaitGroup // pending ends of faults and starts of nodes
}

// inside runs a scenario inside the bubble.
func inside(s *Scenario, opts *Options) (*Result, error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	r := &run{scenario: s, opts: opts, began: time.Now(), stopped: cancel, processes: processes{lasting: map[int][]*act{}}}
	r.trace, r.book = newTrace(opts.Trace), newAddressBook(s)
	r.check = newChecker(r.began, r.broke)
	r.truth = newTruth(r.began, s.badLinks())
	r.work = newWorkload(r)
	r.tables = newTables(r)
	cluster, err := sim.New(r.config())
	if err != nil {
		return nil, err
	}
	r.cluster = cluster
	r.series = newSampler(r)
	if err := r.play(ctx); err != nil {
		r.cluster.Close()
		return nil, err
	}
	return r.result(), nil
}

// config returns the configuration of the cluster that the scenario describes.
func (r *run) config() sim.Config {
	s := r.scenario
	bugs, _ := s.bugs() // Validate has checked them
	link := sim.DefaultLink()
	s.Link.apply(&link)
	return sim.Config{
		Nodes: s.Nodes + s.Workload.Clients, Seed: s.Seed, Profile: s.Profile, Link: link, Zones: s.Zones,
		Table: router.Params{Partitions: s.Partitions}, Stagger: s.Stagger.D(), Seeds: s.Seeds,
		Setup: r.work.serve, Logger: r.opts.Logger, Trace: r.trace.network,
		Node: func(i int, cfg *node.Config) {
			cfg.Observer = r.isClient(i)
			r.seeds(i, cfg)
			r.book.boot(i, cfg.Seeds)
		},
		Inside: sim.Inside{Bugs: bugs, Published: r.tables.published},
	}
}

// isClient reports whether a node only makes calls and owns nothing.
func (r *run) isClient(i int) bool {
	return i >= r.scenario.Nodes && i < r.scenario.Nodes+r.scenario.Workload.Clients
}

// badLinks reports whether the network is so bad that peers may seem dead at any time.
func (s *Scenario) badLinks() bool {
	bad := func(l *Link) bool {
		return l.Loss > 0 || l.Bandwidth > 0 || l.Latency.Draw(1<<63) > 10*time.Millisecond
	}
	for i := range s.Links {
		if bad(&s.Links[i].Link) {
			return true
		}
	}
	return bad(&s.Link)
}

// joinTimeout is the longest time that the nodes may take to join.
const joinTimeout = 10 * time.Minute

// play starts the nodes, plays the script, and makes the checks at the end.
func (r *run) play(ctx context.Context) error {
	r.truth.begin(nil, true, false, time.Now()) // joining
	for i := range r.scenario.Links {
		l := &r.scenario.Links[i]
		if err := r.setLinks(l.From, l.To, l.OneWay, &l.Link); err != nil {
			return err
		}
	}
	r.series.start()
	defer r.series.stop()
	if err := r.joinAll(ctx); err != nil {
		return err
	}
	r.joinS = r.now().Seconds()
	if r.work.entities != nil {
		r.work.entities.populate()
	}
	r.start = time.Now()
	r.truth.end(nil, false, r.start)
	r.trace.note("joined", "", "")

	calling, hangUp := context.WithCancel(ctx)
	defer hangUp()
	var callers sync.WaitGroup
	callers.Go(func() { r.work.dispatch(calling) })
	r.playScript(ctx)
	_ = pause.For(ctx, time.Until(r.start.Add(r.scenario.Duration.D())))
	r.acts.Wait()
	r.settle(ctx)
	hangUp()
	callers.Wait()
	if left := r.work.await(); left > 0 {
		r.check.broke(InvDeadline, "%d calls had not ended a second after their deadline", left)
	}
	if r.work.entities != nil {
		r.work.entities.audit(ctx)
	}
	r.series.stop()
	r.virtual = r.now()
	r.atTheEnd()
	return nil
}

// joinAll starts the nodes and waits until they agree. If they never do, that is a broken
// invariant, not an error. The same holds for an invariant that breaks meanwhile and ends ctx. The
// run then continues to its regular end. joinAll returns an error only for a fault of the scenario
// itself.
func (r *run) joinAll(ctx context.Context) error {
	joining, done := context.WithTimeout(ctx, joinTimeout)
	defer done()
	err := r.cluster.Start(joining)
	if err != nil && joining.Err() == nil {
		return err
	}
	if err == nil {
		_, err = r.cluster.WaitConverged(joining)
	}
	if err != nil && ctx.Err() == nil {
		r.check.broke(InvAgreement, "the nodes did not agree after joining: %v", err)
	}
	return nil
}

// broke is called the first time that each invariant breaks.
func (r *run) broke(b Broken) {
	r.trace.note("broken", b.Invariant, b.Detail)
	if r.opts.StopAtBroken && r.stopped != nil {
		r.stopped()
	}
}

// now returns the time since the start of the run.
func (r *run) now() time.Duration { return time.Since(r.began) }

// caller picks the node that makes the next call. It returns nil if no node can.
func (r *run) caller(rnd *rand.Rand) (int, *node.Node) {
	first, count := 0, r.cluster.Len()
	if c := r.scenario.Workload.Clients; c > 0 {
		first, count = r.scenario.Nodes, c
	}
	offset := rnd.IntN(count)
	for k := range count {
		i := first + (offset+k)%count
		m := r.cluster.Member(i)
		n := r.cluster.Node(i)
		if ready, _ := m.Ready(); ready && n != nil && !m.Paused() && !r.truth.stopped(i, 0, time.Now()) {
			return i, n
		}
	}
	return -1, nil
}

// atTheEnd checks what the run leaves behind.
func (r *run) atTheEnd() {
	r.series.resources()
	r.tables.rebuild()
	r.cluster.Close()
	grace := leftoverGrace + 2*r.scenario.Profile.DetectionTime(r.cluster.Len())
	time.Sleep(grace)
	left := r.cluster.Leftovers(grace)
	r.check.check(InvLeftover, len(left) == 0, "%d processes: %v", len(left), firstOf(left))
}

// leftoverGrace is how long goroutines may outlive their process. Those of memberlist end a few
// probe intervals later. Its suspicion timers last as long as a detection and hold the process's
// memory until they fire.
const leftoverGrace = 3 * time.Minute

func firstOf(list []string) string {
	if len(list) == 0 {
		return ""
	}
	return list[0]
}

// versions describes the Go version and platform of the program.
func versions() string {
	return fmt.Sprintf("%s %s/%s", runtime.Version(), runtime.GOOS, runtime.GOARCH)
}
