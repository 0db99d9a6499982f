package mux

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
)

var soakFlag = flag.Duration("soak", testkit.Size(300*time.Millisecond, time.Second), "how long TestSoak runs, over all its networks")

// soak makes calls and streams of every kind over connections that are cut every second, and counts
// the outcomes.
type soak struct {
	*harness
	hosts []*host
	peers []*Peer
	seed  uint64
	end   chan struct{}

	ids      atomic.Uint64
	ledger   soakLedger
	mu       sync.Mutex
	outcomes map[string]int
	cuts     int
	workers  [24]struct {
		since atomic.Int64 // when its current call began; 0: none
		what  atomic.Pointer[string]
	}
}

// soakLedger records how often each call was executed, and whether its caller saw it fail as
// unsent. The index is the call's number.
type soakLedger struct {
	mu     sync.RWMutex
	chunks []*[1 << 16]atomic.Uint32
}

const ledgerUnsent = 1 << 16

func (l *soakLedger) add(id uint64, n uint32) {
	l.mu.RLock()
	if id>>16 < uint64(len(l.chunks)) {
		l.chunks[id>>16][id&0xffff].Add(n)
		l.mu.RUnlock()
		return
	}
	l.mu.RUnlock()
	l.mu.Lock()
	for id>>16 >= uint64(len(l.chunks)) {
		l.chunks = append(l.chunks, new([1 << 16]atomic.Uint32))
	}
	l.mu.Unlock()
	l.add(id, n)
}

// check fails the test for each call that was executed although it was unsent, and for each one
// that was executed more than once. Each call is sent only once.
func (l *soakLedger) check(t testing.TB) {
	for i, chunk := range l.chunks {
		for j := range chunk {
			n := chunk[j].Load()
			if executed := n % ledgerUnsent; executed > 1 || n > ledgerUnsent {
				t.Errorf("call %d was executed %d times, and said to be unsent %d times", i<<16+j, executed, n/ledgerUnsent)
			}
		}
	}
}

// TestSoak runs only for a moment by default. The real test is -soak 10m. It checks each answer,
// and that no call is lost and everything used is released.
func TestSoak(t *testing.T) {
	seed := *seedFlag
	if seed == 0 {
		seed = uint64(time.Now().UnixNano())
	}
	t.Logf("seed %d; repeat with: go test -timeout 0 ./transport/mux -run '^TestSoak$' -soak %v -seed %d", seed, *soakFlag, seed)
	for i, name := range []string{"tcp", "tls"} {
		t.Run(name, func(t *testing.T) {
			s := &soak{
				harness: &harness{t, networks(t)[name]()}, seed: seed + uint64(i),
				end: make(chan struct{}), outcomes: make(map[string]int),
			}
			s.run(*soakFlag / 2)
		})
	}
}

// start creates the hosts, of which one has narrow limits, and the peers for them.
func (s *soak) start() {
	handler := &soakHandler{s}
	for _, cfg := range []Config{
		{Name: "b1"},
		{Name: "b2", Limits: Limits{Window: 4 << 10, ConnWindow: 16 << 10, MaxUnread: 64 << 10, MaxCalls: 20, MaxIncomplete: 6 << 20, MaxQueued: 64 << 10}},
	} {
		cfg.Handler = handler
		s.hosts = append(s.hosts, s.host(cfg))
	}
	a := s.endpoint(Config{Name: "a", Handler: handler, Limits: Limits{Keepalive: 400 * time.Millisecond, KeepaliveTimeout: waitTimeout}})
	for _, h := range s.hosts {
		for range 2 {
			s.peers = append(s.peers, a.Peer(h.cfg.Name, h.addr))
		}
	}
}

func (s *soak) run(d time.Duration) {
	s.start()
	s.warmUp()
	goroutines, heap := runtime.NumGoroutine(), heapInUse()
	var wg sync.WaitGroup
	wg.Go(func() { s.endAfter(d) })
	for i := range s.workers {
		wg.Go(func() { s.work(i, rand.New(rand.NewPCG(s.seed, uint64(i)))) })
	}
	wg.Go(func() { s.sabotage(rand.New(rand.NewPCG(s.seed, 1000)), d) })
	done := make(chan struct{})
	go func() { wg.Wait(); close(done) }()
	select {
	case <-done:
	case <-time.After(d + 3*waitTimeout):
		buf := make([]byte, 1<<20)
		s.Fatalf("lost calls: %v\n%s", s.stuck(0), buf[:runtime.Stack(buf, true)])
	}
	s.settle()
	s.ledger.check(s)
	calls := s.ids.Load()
	s.ledger.chunks = nil
	s.warmUp()
	after := heapInUse()
	testkit.Eventually(s, waitTimeout, "the goroutines of the start", func() bool { return runtime.NumGoroutine() <= goroutines+maxIdleWorkers*len(s.hosts) })
	if after > heap+16<<20 {
		s.Errorf("the heap has grown from %d to %d KiB", heap>>10, after>>10)
	}
	s.Logf("%v: %d calls and streams, %d cuts; heap %d -> %d KiB, goroutines %d -> %d; %s",
		d, calls, s.cuts, heap>>10, after>>10, goroutines, runtime.NumGoroutine(), s.summary())
	if !s.succeeded() {
		s.Error("no call or no stream has succeeded")
	}
}

// endAfter stops the load after d. On a busy machine it waits until something has succeeded.
func (s *soak) endAfter(d time.Duration) {
	defer close(s.end)
	<-time.After(d)
	for last := time.Now().Add(waitTimeout); !s.succeeded() && time.Now().Before(last); {
		<-time.After(10 * time.Millisecond)
	}
}

// succeeded reports whether at least one call and one stream have succeeded.
func (s *soak) succeeded() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.outcomes["unary ok"] > 0 && s.outcomes["stream ok"] > 0
}

// warmUp makes one call to each peer.
func (s *soak) warmUp() {
	for _, p := range s.peers {
		testkit.Eventually(s, waitTimeout, "a call", func() bool {
			p.forgetBackoff()
			c, err := p.Conn(context.Background())
			if err != nil {
				return false
			}
			r, err := c.Call(context.Background(), &Request{Method: "ping"})
			if err == nil {
				r.Release()
			}
			return err == nil
		})
	}
}

func heapInUse() uint64 {
	debug.FreeOSMemory()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}

// settle fails the test unless everything becomes idle on both sides.
func (s *soak) settle() {
	for _, h := range s.hosts {
		testkit.Eventually(s, waitTimeout, "end of all handlers", func() bool { return h.served.Load() == 0 })
		// Callers may have given some up just now.
		testkit.Eventually(s, waitTimeout, "end of all bodies under way", func() bool { return h.incomplete.Load() == 0 })
	}
	eps := []*Endpoint{s.hosts[0].Endpoint, s.hosts[1].Endpoint, s.peers[0].ep}
	for _, ep := range eps {
		for _, c := range ep.openConns() {
			testkit.Eventually(s, waitTimeout, "no calls in flight", c.isIdle)
			c.out.mu.Lock()
			same(s, "senders", len(c.flow.senders)+len(c.flow.shortQueue)+len(c.flow.longQueue), 0)
			c.out.mu.Unlock()
			testkit.Eventually(s, waitTimeout, "no window lent", func() bool { return c.pool.lent.Load() == 0 })
		}
		same(s, "protocol errors", ep.stats.get(protocolErrors), 0)
		same(s, "keepalive timeouts", ep.stats.get(keepaliveTimeouts), 0)
	}
}

// sabotage breaks a connection every second, each time in another way.
func (s *soak) sabotage(r *rand.Rand, d time.Duration) {
	tick := time.NewTicker(min(time.Second, max(d/10, 50*time.Millisecond)))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-s.end:
			return
		}
		if stuck := s.stuck(waitTimeout * 3); stuck != nil {
			s.Errorf("calls that do not return: %v", stuck)
		}
		eps := []*Endpoint{s.hosts[r.IntN(len(s.hosts))].Endpoint, s.peers[0].ep}
		conns := eps[r.IntN(2)].openConns()
		if len(conns) == 0 {
			continue
		}
		s.cuts++
		switch c := conns[r.IntN(len(conns))]; r.IntN(5) {
		case 0:
			c.Close()
		case 1:
			_ = c.nc.Close()
		case 2:
			closeWrite(c.nc)
		default:
			ctx, cancel := context.WithTimeout(context.Background(), time.Duration(r.IntN(1000))*time.Millisecond)
			c.drain(ctx)
			cancel()
		}
	}
}

// stuck returns the names of the calls that are older than age.
func (s *soak) stuck(age time.Duration) (what []string) {
	for i := range s.workers {
		w := &s.workers[i]
		if since := w.since.Load(); since != 0 && time.Since(time.Unix(0, since)) > age {
			what = append(what, *w.what.Load())
		}
	}
	return what
}

// note counts an outcome.
func (s *soak) note(what string) {
	s.mu.Lock()
	s.outcomes[what]++
	s.mu.Unlock()
}

func (s *soak) summary() string {
	var parts []string
	for what, n := range s.outcomes {
		parts = append(parts, fmt.Sprintf("%s %d", what, n))
	}
	slices.Sort(parts)
	return strings.Join(parts, ", ")
}

// maxIdleWorkers is how many idle goroutines the worker pool of an endpoint keeps.
const maxIdleWorkers = 256
