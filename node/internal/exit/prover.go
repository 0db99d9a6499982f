package exit

import (
	"context"
	"sync"
	"time"

	"github.com/meshnode/meshnode/internal/base/pause"
	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/node/internal/routing"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mux"
)

// checkExit tells a member of an orderly close, which counts until the call's deadline. It returns whether that member's own dial
// is refused, and its pings go unanswered.
var checkExit = rpc.NewMethod[checkRequest, bool]("mesh.CheckExit", rpc.Idempotent(), rpc.Unlimited(), rpc.Requires(rpc.RoleAdmin))

type checkRequest struct {
	Node string `json:"node"`
	Boot uint64 `json:"boot"`
}

const (
	// recheckPause is the wait after a check that was undecided, such as while the kernel closes the sockets.
	recheckPause = 10 * time.Millisecond
	// askInterval is how often gather retries failed calls, and asks new watchers.
	askInterval = 100 * time.Millisecond
	// restoreInterval is how often an omitted process is probed.
	restoreInterval = 500 * time.Millisecond
)

// Prover drives the proofs of one node. It is safe for concurrent use.
//
// Invariant: the router omits a process exactly while its proof is in the state proved.
type Prover struct {
	ctx    context.Context
	router *routing.Router
	caller rpc.Caller
	tasks  sync.WaitGroup

	mu     sync.Mutex
	proofs map[member.Identity]proof // of the processes that are not presumed alive
}

// New returns a Prover whose background work stops when ctx is done.
func New(ctx context.Context, router *routing.Router, caller rpc.Caller) *Prover {
	return &Prover{ctx: ctx, router: router, caller: caller, proofs: map[member.Identity]proof{}}
}

// Register serves the other members' questions.
func (pr *Prover) Register(r rpc.Registrar) { checkExit.Handle(r, pr.serveCheck) }

// Wait waits for the prover's goroutines. Cancel its context first.
func (pr *Prover) Wait() {
	pr.mu.Lock() // begin checks ctx under mu, so no attempt starts after this.
	clear(pr.proofs)
	pr.mu.Unlock()
	pr.tasks.Wait()
}

// NoteClose starts a proof after this node has seen an orderly close. It does not block.
func (pr *Prover) NoteClose(by mux.Identity) {
	pr.begin(member.Identity{Name: by.Name, Boot: by.Boot}, closeLifetime)
}

func (pr *Prover) serveCheck(ctx context.Context, req *checkRequest) (*bool, error) {
	info, _ := rpc.InfoFrom(ctx)
	due, hasDeadline := ctx.Deadline()
	if !info.Caller.Member || info.Peer != info.Caller.Name || !hasDeadline {
		return nil, rpc.Errorf(rpc.PermissionDenied, "%s may be called only by a member", checkExit.Name())
	}
	process := member.Identity{Name: req.Node, Boot: req.Boot}
	pr.begin(process, time.Until(due))
	pr.mu.Lock()
	known := pr.proofs[process]
	pr.mu.Unlock()
	p := pr.subject(process)
	return new(p != nil && (known.isChecked || pr.check(ctx, p) == routing.Exited)), nil
}

// subject returns the peer of a process whose exit may be proved, or nil.
func (pr *Prover) subject(process member.Identity) *routing.Peer {
	v := pr.router.View()
	m, _ := v.Members.Find(process.Name)
	if m.Boot != process.Boot || !m.HasState || v.Members.Level() < member.DemotionLevel || pr.router.Cluster().LacksUDP(process) {
		return nil
	}
	return v.Peers[process.Name]
}

// begin applies a close that counts for the given time, and starts an attempt if it is a new one.
func (pr *Prover) begin(process member.Identity, left time.Duration) {
	p := pr.subject(process)
	now := pr.router.Now()
	pr.mu.Lock()
	defer pr.mu.Unlock()
	next, isNew := pr.proofs[process].closed(now, now+left)
	if p != nil && isNew && pr.ctx.Err() == nil {
		pr.proofs[process] = next
		pr.tasks.Go(func() { (&attempt{Prover: pr, process: process, peer: p, expiry: next.expiry}).run() })
	}
}

// check repeats this node's own dial and pings until they have a result, or ctx is done.
func (pr *Prover) check(ctx context.Context, p *routing.Peer) routing.Liveness {
	for {
		if found := pr.router.Links.CheckLiveness(ctx, p); found != routing.Undecided || !pause.Sleep(ctx, recheckPause) {
			return found
		}
	}
}

// attempt gathers the second and the third part of a proof for one close.
type attempt struct {
	*Prover
	process member.Identity
	peer    *routing.Peer
	expiry  time.Duration // a routing.Router.Now
	asked   sync.Map      // has the names of the members whose call is in flight, or has succeeded
}

func (a *attempt) run() {
	ctx, cancel := context.WithTimeout(a.ctx, a.expiry-a.router.Now())
	defer cancel()
	if a.awaitRefusal(ctx) {
		a.gather(ctx)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if p := a.proofs[a.process]; p.expiry == a.expiry && !p.isProved {
		delete(a.proofs, a.process)
	}
}

// awaitRefusal reports whether a dial suggests an exit. A close by a live process thus costs one dial, and involves no other member.
func (a *attempt) awaitRefusal(ctx context.Context) bool {
	for {
		probe := a.router.Links.ProbeSince(ctx, a.peer, a.router.Now())
		if isRefused := probe.SuggestsExit(a.process.Boot); isRefused || probe.HasAnswer() || !pause.Sleep(ctx, recheckPause) {
			return isRefused
		}
	}
}

// gather checks the process, and asks the witnesses meanwhile. It returns when ctx is done, or the process has answered.
func (a *attempt) gather(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var calls sync.WaitGroup
	defer calls.Wait()
	calls.Go(func() {
		switch a.check(ctx, a.peer) {
		case routing.Exited:
			a.apply(proof.checked)
		case routing.Alive:
			cancel()
		}
	})
	for isDue := true; isDue; isDue = pause.Sleep(ctx, askInterval) { // The others need this node's calls even after its own proof.
		for _, name := range witnesses(a.router.View(), a.process.Name) {
			if _, wasAsked := a.asked.LoadOrStore(name, nil); !wasAsked {
				calls.Go(func() { a.ask(ctx, name) })
			}
		}
	}
}

func (a *attempt) ask(ctx context.Context, name string) {
	hasExited, err := checkExit.Call(ctx, a.caller, &checkRequest{a.process.Name, a.process.Boot}, rpc.Peer(name))
	switch {
	case err != nil:
		a.asked.Delete(name)
	case *hasExited:
		a.apply(proof.confirmed)
	}
}

// apply applies a part of the proof, and omits the process if that was the last one.
func (a *attempt) apply(event func(_ proof, now, attempt time.Duration) proof) {
	a.mu.Lock()
	before := a.proofs[a.process]
	after := event(before, a.router.Now(), a.expiry)
	if after != before {
		a.proofs[a.process] = after
	}
	a.mu.Unlock()
	if after.isProved && !before.isProved {
		a.tasks.Go(a.omit)
	}
}

// omit omits the process until gossip removes it, it answers, or the detection time expires.
func (a *attempt) omit() {
	a.router.Omit(a.process)
	// If gossip keeps the process for longer than any detection takes, some member still hears from it.
	detection := a.router.Config().Profile.DetectionTime(len(a.router.Members().Members))
	ctx, cancel := context.WithTimeout(a.ctx, detection)
	defer cancel()
	isListed := func() bool {
		m, _ := a.router.Members().Find(a.process.Name)
		return m.Boot == a.process.Boot
	}
	for pause.Sleep(ctx, restoreInterval) && isListed() && a.router.Links.CheckLiveness(ctx, a.peer) != routing.Alive {
	}
	if a.ctx.Err() == nil {
		a.router.Restore(a.process)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.proofs, a.process)
}
