package flowgen

import (
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	casesPerWave = 50
	maxDepth     = 4
	// forever is a day, in milliseconds. Only a cancellation ends such a wait before the test gives up.
	forever = 24 * 60 * 60 * 1000
)

// Wave is a set of programs that run at once, and the faults that they meet.
type Wave struct {
	Seed   uint64
	Cases  []Case
	Sagas  []Saga
	Faults []Fault
}

// Case is a program, and what its clients do.
type Case struct {
	Run     string        `json:"run"`
	Start   time.Duration `json:"start"`            // after the start of the wave
	Cancel  time.Duration `json:"cancel,omitempty"` // after Start; 0: never
	Flood   bool          `json:"flood,omitempty"`
	Signals []TimedSignal `json:"signals"`
	Program Node          `json:"program"`
}

// TimedSignal is sent a Delay after the previous one.
type TimedSignal struct {
	Name  string        `json:"name"`
	Delay time.Duration `json:"delay"`
}

// The types of faults.
const (
	// Crash kills one node, and restarts it.
	Crash = "crash"
	// AbruptDeploy kills all interpreters at once, and restarts them.
	AbruptDeploy = "abrupt deploy"
	// RollingDeploy restarts one node after another, gracefully.
	RollingDeploy = "rolling deploy"
)

// Fault occurs a Delay after the previous one.
type Fault struct {
	Type  string
	Delay time.Duration
	// Victim is the index of one of three nodes.
	Victim int
	// Version is that of the interpreters which start from now on. The first have 0.
	Version int
}

// Generate returns at least this many programs. Each wave deploys the version that its patches need.
func Generate(seed uint64, programs int) (waves []Wave) {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 0))}
	for i := 0; i*casesPerWave < programs; i++ {
		g.version = i + 1
		wave := Wave{Seed: seed, Faults: g.faults()}
		for j := range casesPerWave {
			wave.Cases = append(wave.Cases, g.newCase(fmt.Sprintf("p%d-%d", i, j), j == 0))
		}
		waves = append(waves, wave)
	}
	for i := range waves {
		for j := range sagasPerWave {
			waves[i].Sagas = append(waves[i].Sagas, g.sagas(fmt.Sprintf("s%d-%d", i, j))...)
		}
	}
	return waves
}

type generator struct {
	*rand.Rand
	version int
	names   int
}

// scope restricts what may occur at a point of a program, so that each program ends and reports all its signals.
type scope struct {
	depth int
	// endless means that a cancellation is certain to arrive here.
	endless bool
	// noSignals means that nothing may take a signal.
	noSignals bool
	// root means outside any branch. A branch that is left open there outlasts the report.
	root bool
	// continues means that the run continues as new, which deletes the entries that follow the report.
	continues bool
}

func (g *generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g *generator) oneOf(values ...string) string { return values[g.IntN(len(values))] }

func (g *generator) delay(maxMillis int) time.Duration {
	return time.Duration(1+g.IntN(maxMillis)) * time.Millisecond
}

func (g *generator) faults() []Fault {
	deploy := Fault{Type: AbruptDeploy, Delay: time.Second + g.delay(2000), Version: g.version}
	if g.version%4 == 2 {
		deploy.Type = RollingDeploy
	}
	crash := Fault{Type: Crash, Delay: time.Second + g.delay(2000), Victim: g.IntN(3), Version: g.version}
	if g.version%4 == 3 {
		return []Fault{crash, deploy} // so two versions run side by side
	}
	return []Fault{deploy, crash}
}

func (g *generator) newCase(run string, flood bool) Case {
	g.names = 0
	c := Case{Run: run, Start: g.delay(2000), Flood: flood}
	if g.chance(40) {
		c.Cancel = g.delay(4000)
	}
	for range g.IntN(12) {
		c.Signals = append(c.Signals, TimedSignal{Name: g.oneOf("a", "b"), Delay: g.delay(600)})
	}
	c.Program = g.program(scope{endless: c.Cancel != 0})
	if flood {
		c.Program.Count = 1
		c.Program.Body = []Node{g.named(Sequence, g.floodReader(), c.Program.Body[0])}
	}
	return c
}

// floodReader takes a few signals of a flood, and makes calls while the rest fills the inbox.
func (g *generator) floodReader() Node {
	wait := func(signal string) Node {
		n := g.named(Signal)
		n.Signal = signal
		n.Millis = forever
		n.Shield = true
		return n
	}
	loop := g.named(Loop, g.named(Sequence, wait(floodSignal), g.named(Catch, g.named(Call))))
	loop.Count = 5
	return g.named(Sequence, loop, wait(floodEndSignal), g.named(Call))
}

func (g *generator) named(kind string, body ...Node) Node {
	g.names++
	return Node{Type: kind, Name: fmt.Sprint("n", g.names), Body: body}
}

func (g *generator) program(s scope) Node {
	s.root = true
	s.continues = g.chance(30)
	n := g.named(Child, g.sequence(s))
	n.Count = 1
	if s.continues {
		n.Count = 2
	}
	return n
}

func (g *generator) sequence(s scope) Node {
	n := g.named(Sequence)
	for range 2 + g.IntN(2) {
		next := g.node(s)
		if g.chance(60) {
			next = g.named(Catch, next)
		}
		n.Body = append(n.Body, next)
	}
	return n
}

func (g *generator) node(s scope) Node {
	s.depth++
	if g.IntN(maxDepth) < s.depth {
		return g.leaf(s)
	}
	switch kind := g.oneOf(Sequence, Sequence, Loop, All, Race, Race, Branch, Branch, Child); kind {
	case Sequence:
		return g.sequence(s)
	case Race:
		return g.race(s)
	case Branch:
		return g.branch(s)
	case Child:
		shield := g.chance(15)
		n := g.program(scope{depth: s.depth + 1, endless: s.endless && !shield, noSignals: true})
		n.Shield = shield
		return n
	default:
		return g.loop(kind, s)
	}
}

func (g *generator) loop(kind string, s scope) Node {
	s.root = s.root && kind == Loop
	n := g.named(kind, g.node(s))
	n.Count = 2 + g.IntN(2)
	if kind == All {
		n.Concurrency = 1 + g.IntN(n.Count)
	}
	return n
}

func (g *generator) race(s scope) Node {
	s.root = false
	n := g.named(Race, g.node(s))
	s.endless = true // The first branch ends.
	for range 1 + g.IntN(2) {
		n.Body = append(n.Body, g.node(s))
	}
	return n
}

func (g *generator) branch(s scope) Node {
	n := g.named(Branch)
	n.Shield = g.chance(30)
	n.Then = g.oneOf(ThenResult, ThenCancel, ThenLeave)
	if n.Then == ThenLeave && s.root && s.continues {
		n.Then = ThenCancel
	}
	inner := s
	inner.root = false
	inner.noSignals = s.noSignals || s.root && n.Then == ThenLeave
	inner.endless = n.Then == ThenCancel || !n.Shield && (s.endless || n.Then == ThenLeave)
	n.Body = []Node{g.node(inner), g.named(Catch, g.node(s))}
	return n
}

func (g *generator) leaf(s scope) Node {
	kind := g.oneOf(Step, Step, Step, Call, Sleep, Patch, Patch)
	if !s.noSignals && g.chance(30) {
		kind = g.oneOf(Signal, Signal, Signal, Kept, Kept, Kept, Drain)
	}
	return g.leafOf(kind, s)
}

func (g *generator) leafOf(kind string, s scope) Node {
	n := g.named(kind)
	if kind == Signal || kind == Kept || kind == Drain {
		n.Signal = g.oneOf("a", "b")
	}
	switch kind {
	case Patch:
		n.Version = g.version
		n.Body = []Node{g.leafOf(Step, s), g.leafOf(Step, s)}
	case Kept:
		n.Millis = 1 + g.IntN(200)
	case Call:
		n.Shield = g.chance(15)
	case Sleep, Signal, Step:
		n.Shield = g.chance(15)
		n.Millis = 1 + g.IntN(500)
		if s.endless && !n.Shield && g.chance(15) {
			n.Millis = forever
		}
	}
	if kind == Step {
		g.chooseBehavior(&n)
	}
	return n
}

func (g *generator) chooseBehavior(step *Node) {
	step.Attempts = 3
	step.Timeout = forever
	if step.Millis == forever {
		return
	}
	step.Stubborn = g.chance(30)
	if g.chance(30) {
		step.Failures = 1 + g.IntN(step.Attempts)
	} else if g.chance(5) {
		step.Timeout = 1 + step.Millis/2
	}
}
