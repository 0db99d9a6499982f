package runner

import (
	"cmp"
	"context"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/sim/scenario"
)

// Request is that of the workload's calls.
type Request struct {
	ID  uint64
	Key string
}

// Reply names the node that has executed a call.
type Reply struct{ Node string }

type executed struct {
	node string
	at   time.Duration
}

// workload makes the calls of a run and records their outcomes.
//
// Invariant: a call counts in inFlight from its start until recordCall or recordAbandoned.
type workload struct {
	run      *run
	spec     scenario.Workload
	services []*service
	rnd      *rand.Rand // used only by the dispatcher
	zipf     []float64  // the cumulative weights of the keys, the hottest first; nil if uniform

	mu        sync.Mutex
	writes    map[uint64]executed // by call ID, the first execution
	byCode    map[string]int
	load      map[string][]int // see scenario.Result.Load
	interval  tally            // since the last sample
	total     tally
	inFlight  int
	failovers uint64
	abandoned int

	calls sync.WaitGroup
}

type tally struct {
	completed, failed int
	millis            []float32
}

func newWorkload(r *run) *workload {
	w := &workload{
		run: r, spec: r.scenario.Workload, rnd: rand.New(rand.NewPCG(r.scenario.Seed, 0x70616c6c)),
		writes: map[uint64]executed{}, byCode: map[string]int{}, load: map[string][]int{},
	}
	w.services = newServices(r.plan.Services)
	w.spec.Timeout = cmp.Or(w.spec.Timeout, scenario.Duration(defaultTimeout))
	w.spec.Keys.Count = cmp.Or(w.spec.Keys.Count, defaultKeys)
	w.spec.Keys.Skew = cmp.Or(w.spec.Keys.Skew, defaultSkew)
	if w.spec.Keys.Distribution == "zipf" {
		sum := 0.0
		for rank := range w.spec.Keys.Count { // rand.Zipf needs a skew above 1
			sum += math.Pow(float64(rank+1), -w.spec.Keys.Skew)
			w.zipf = append(w.zipf, sum)
		}
	}
	return w
}

// serve registers on node i the handlers of the services that it serves, or of the entities.
func (w *workload) serve(i int, n *node.Node) {
	if w.run.promises != nil {
		w.run.promises.Setup(i, n)
	}
	w.run.entities.Serve(i, n)
	if w.spec.Entities { // They have replaced the services.
		return
	}
	handle := func(writes bool) func(context.Context, *Request) (*Reply, error) {
		return func(ctx context.Context, req *Request) (*Reply, error) {
			w.execute(ctx, i, n, req, writes)
			return w.reply(ctx, n, req)
		}
	}
	for _, s := range w.services {
		if s.nodes == nil || slices.Contains(s.nodes, i) {
			s.read.Handle(n, handle(false))
			s.write.Handle(n, handle(true))
		}
	}
}

func (w *workload) reply(ctx context.Context, n *node.Node, req *Request) (*Reply, error) {
	w.countLoad(n.Name())
	if !w.spec.Work.IsZero() && !sleep(ctx, w.spec.Work.Draw(mix(w.run.scenario.Seed^req.ID))) {
		return nil, ctx.Err()
	}
	return &Reply{Node: n.Name()}, nil
}

func (w *workload) countLoad(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	step := int(w.run.now().Seconds() / scenario.LoadStep)
	for len(w.load[name]) <= step {
		w.load[name] = append(w.load[name], 0)
	}
	w.load[name][step]++
}

// execute checks that node i may execute a call and that a write runs once. It counts failovers.
func (w *workload) execute(ctx context.Context, i int, n *node.Node, req *Request, writes bool) {
	info, _ := rpc.InfoFrom(ctx)
	w.run.checkOwner(i, n, info, req.Key)
	w.run.splits.served(i, info)
	if info.Failover {
		w.mu.Lock()
		w.failovers++
		w.mu.Unlock()
	}
	if writes {
		w.checkOnce(n, info, req)
	}
}

// checkOnce records the execution of a write, and checks that it is the first.
func (w *workload) checkOnce(n *node.Node, info *rpc.Info, req *Request) {
	w.mu.Lock()
	first, twice := w.writes[req.ID]
	if !twice {
		w.writes[req.ID] = executed{n.Name(), w.run.now()}
	}
	w.mu.Unlock()
	w.run.check.check(AtMostOnce, !twice, "write %d of key %q ran on %s at %v, and on %s again (attempt %d)",
		req.ID, req.Key, first.node, first.at, n.Name(), info.Attempt)
}

func (w *workload) executionOf(id uint64) executed {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.writes[id]
}

// dispatch makes calls at the scenario's rate until ctx is done.
func (w *workload) dispatch(ctx context.Context) {
	if w.spec.Rate <= 0 {
		return
	}
	idle := make(chan func())
	defer close(idle)
	for id := uint64(1); ; id++ {
		// Exponential gaps model calls from many independent callers.
		gap := time.Duration(w.rnd.ExpFloat64() / w.spec.Rate * float64(time.Second))
		if !sleep(ctx, gap) {
			return
		}
		from, n := w.run.caller(w.rnd)
		key := KeyName(w.key())
		writes := w.rnd.Float64() < w.spec.Writes
		to := w.services[0]
		if len(w.services) > 1 {
			to = w.services[w.rnd.IntN(len(w.services))]
		}
		if n == nil {
			continue
		}
		w.mu.Lock()
		w.inFlight++
		w.mu.Unlock()
		w.begin(idle, func() { w.call(from, n, to, &Request{ID: id, Key: key}, writes) })
	}
}

// begin runs a call on an idle worker goroutine, or starts a new worker. Growing a new stack for
// every call would take a tenth of the run time.
func (w *workload) begin(idle chan func(), call func()) {
	select {
	case idle <- call:
	default:
		w.calls.Go(func() {
			for ; call != nil; call = <-idle {
				call()
			}
		})
	}
}

// KeyName returns the workload's key number k.
func KeyName(k uint64) string { return "key-" + strconv.FormatUint(k, 10) }

func (w *workload) key() uint64 {
	if w.zipf != nil {
		k, _ := slices.BinarySearch(w.zipf, w.rnd.Float64()*w.zipf[len(w.zipf)-1])
		if every := w.spec.Keys.Shift.D(); every > 0 {
			return (uint64(k) + mix(uint64(time.Since(w.run.start)/every))) % uint64(len(w.zipf))
		}
		return uint64(k)
	}
	return w.rnd.Uint64N(uint64(w.spec.Keys.Count))
}

// call makes one call from n, whose index is from, and checks it unless that node was halted.
func (w *workload) call(from int, n *node.Node, to *service, req *Request, writes bool) {
	method := to.read
	if writes {
		method = to.write
	}
	begun := time.Now()
	err := w.send(n, method, req)
	took := time.Since(begun)
	code := "OK"
	if err != nil {
		code = rpc.AsError(err).Code.String()
	} else if writes {
		w.run.entities.Acknowledged(req)
	}
	if w.run.truth.stopped(from, took+time.Second, time.Now()) {
		w.recordAbandoned() // the latency and status at a killed or paused caller are meaningless
		return
	}
	w.run.check.check(invDeadline, took <= w.spec.Timeout.D()+deadlineSlack,
		"a call from %s for key %q took %v of %v and ended with %v", n.Name(), req.Key, took, w.spec.Timeout, cmp.Or[any](err, code))
	w.run.check.check(invServed, code != rpc.Unimplemented.String(), "a call of %s from %s for key %q: %v", method.Name(), n.Name(), req.Key, err)
	w.recordCall(code, took, err != nil)
}

// send makes a call with the scenario's timeout. Every fourth call passes it as a context deadline,
// and the others as the cheaper rpc.Timeout option.
func (w *workload) send(n *node.Node, method rpc.Method[Request, Reply], req *Request) (err error) {
	if req.ID%4 != 0 {
		_, err = method.Call(context.Background(), n, req, rpc.Key(req.Key), rpc.Timeout(w.spec.Timeout.D()))
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), w.spec.Timeout.D())
	defer cancel()
	_, err = method.Call(ctx, n, req, rpc.Key(req.Key))
	return err
}

// deadlineSlack is how far a call may exceed its deadline.
const deadlineSlack = 5 * time.Millisecond

func (w *workload) recordCall(code string, took time.Duration, failed bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight--
	w.byCode[code]++
	millis := float32(took.Seconds() * 1000)
	w.total.completed++
	w.interval.completed++
	if failed {
		w.total.failed++
		w.interval.failed++
		return
	}
	w.total.millis = append(w.total.millis, millis)
	w.interval.millis = append(w.interval.millis, millis)
}

// recordRequest counts a request of the shop or of package promises.
func (w *workload) recordRequest(took time.Duration, err error) {
	w.mu.Lock()
	w.inFlight++ // recordCall decrements it.
	w.mu.Unlock()
	w.recordCall(rpc.CodeOf(err).String(), took, err != nil)
}

// recordAbandoned counts a call whose caller was down, leaving, paused or slow.
func (w *workload) recordAbandoned() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight--
	w.abandoned++
}

// take returns the tally since its last call and starts a new one.
func (w *workload) take() tally {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.interval
	w.interval = tally{}
	return t
}

// await waits for the in-flight calls and returns how many are still running a second after their
// timeout.
func (w *workload) await() int {
	completed := make(chan struct{})
	go func() {
		w.calls.Wait()
		close(completed)
	}()
	select {
	case <-completed:
		return 0
	case <-time.After(w.spec.Timeout.D() + time.Second):
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inFlight
}

// sleep is pause.Sleep, except that cancellation does not interrupt a sleep of up to 25 ms. That
// saves two timers and a channel per call.
func sleep(ctx context.Context, d time.Duration) bool {
	if d > 25*time.Millisecond {
		return pause.Sleep(ctx, d)
	}
	time.Sleep(d)
	return ctx.Err() == nil
}

// mix scrambles the bits of a number.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Defaults of scenario.Workload.
const (
	defaultTimeout = 2 * time.Second
	defaultKeys    = 1000
	defaultSkew    = 1.1
)

// service is one of the services that the workload calls. Its two methods have the same handler,
// but only read is idempotent.
type service struct {
	name  string
	nodes []int // by index, ascending; nil: all serve it
	read  rpc.Method[Request, Reply]
	write rpc.Method[Request, Reply]
}

func newService(name string, nodes []int) *service {
	return &service{
		name: name, nodes: nodes,
		read:  rpc.NewMethod[Request, Reply](name+".Read", rpc.Idempotent()),
		write: rpc.NewMethod[Request, Reply](name + ".Write"),
	}
}

// DefaultService is the service of a scenario that names none.
const DefaultService = "sim"

// newServices returns the services of a plan, sorted by name.
func newServices(nodes map[string][]int) (all []*service) {
	if len(nodes) == 0 {
		return []*service{newService(DefaultService, nil)}
	}
	for _, name := range slices.Sorted(maps.Keys(nodes)) {
		all = append(all, newService(name, nodes[name]))
	}
	return all
}
