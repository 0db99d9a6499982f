package sim

import (
	"cmp"
	"context"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/node"
)

// process is the life of one process of a Member, as its dependencies see it. Go cannot stop the goroutines of a process that
// has exited, so each Dependency must reject them.
//
// Invariant: once ctx is done, the process sends no further request and receives no reply.
type process struct {
	member   *Member
	previous *process // of the same member; may be nil
	label    string   // such as "n001#2"
	ctx      context.Context
	exit     context.CancelFunc

	mu           sync.Mutex
	drainTimeout time.Duration
	delays       *rand.Rand
	inFlight     int       // calls to dependencies
	idleSince    time.Time // the end of the latest call
	mayRetry     bool      // an outage or a timeout has failed that call
}

func newProcess(m *Member) *process {
	p := &process{member: m, previous: m.process, label: m.Name + "#" + strconv.Itoa(m.starts), delays: rand.New(rand.NewPCG(m.processSeed(), 0x646570))}
	p.ctx, p.exit = context.WithCancel(context.Background())
	return p
}

func (p *process) configure(cfg node.Config) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.drainTimeout = cmp.Or(max(cfg.Limits.DrainTimeout, 0), node.DefaultDrainTimeout)
}

// awaitRunning waits while the process is paused, and reports whether it is still alive then.
func (p *process) awaitRunning() bool {
	if p.ctx.Err() == nil { // The host may have a later process, which is paused.
		p.member.host.Work()
	}
	return p.ctx.Err() == nil
}

// sleepOneWayLatency sleeps for the way to a dependency, or back.
func (p *process) sleepOneWayLatency() {
	p.mu.Lock()
	delay := DefaultLink().Latency.Draw(p.delays.Uint64())
	p.mu.Unlock()
	time.Sleep(delay)
}

func (p *process) beginCall() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight++
}

func (p *process) endCall(failed bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.inFlight--
	p.mayRetry = failed
	p.idleSince = time.Now()
}

// isIdle reports whether no call is in flight, and the next is not about to follow: at once, or as a retry.
func (p *process) isIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.inFlight == 0 && !p.mayRetry && time.Now().After(p.idleSince)
}

// awaitFinalCalls lets a process whose node has stopped gracefully use its dependencies for a further drain timeout. It returns once
// the process is idle or has exited.
func (p *process) awaitFinalCalls() {
	p.mu.Lock()
	time.AfterFunc(p.drainTimeout, p.exit)
	p.mu.Unlock()
	for pause.Sleep(p.ctx, convergePoll) && !p.isIdle() {
	}
}
