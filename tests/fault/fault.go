//go:build process && linux

// Package fault is the list of what can go wrong with real processes, and a random schedule of it. A new fault in All
// reaches every test that runs a Schedule. This package is unstable.
package fault

import (
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/tests/fixture"
)

// Fault is one thing that can go wrong.
type Fault struct {
	Name string
	// applies reports whether a cluster has what the fault needs.
	applies func(*fixture.Cluster) bool
	// Inject begins the fault, and returns the function that ends it. Faults may overlap.
	Inject func(Target) (repair func())
}

// Target says where a fault strikes, and how hard. Always set Cluster and Victim.
type Target struct {
	*fixture.Cluster
	Victim *fixture.Node
	Peer   *fixture.Node // the second node of KillTwo, KillDuringLeave, Split, CutLink and CutOneWay
	Amount time.Duration // of SlowLink, SlowDisk and JumpDatabaseClock
	Rand   *rand.Rand    // for the faults that choose a moment or a server
}

// The faults. Their functions have the details. The repair of one that ends a node starts it again.
var (
	Kill              = Fault{"kill", always, kill}
	KillTwo           = Fault{"kill two", always, killTwo}
	KillAll           = Fault{"kill all", always, killAll}
	KillWhileStarting = Fault{"kill while starting", always, killWhileStarting}
	KillDuringLeave   = Fault{"kill during a leave", always, killDuringLeave}
	Leave             = Fault{"leave", always, leave}
	Freeze            = Fault{"freeze", always, freeze}
	FreezeNode        = Fault{"freeze the node, but not its app", hasApps, freezeNode}
	KillNode          = Fault{"kill the node, but not its app", hasApps, killNode}
	KillApp           = Fault{"kill the app", hasApps, signalApp(syscall.SIGKILL)}
	FreezeApp         = Fault{"freeze the app", hasApps, signalApp(syscall.SIGSTOP)}

	PowerOff = Fault{"power off", hasNetwork, powerOff}
	Isolate  = Fault{"isolate", hasNetwork, isolate}
	Mute     = Fault{"mute", hasNetwork, mute}
	// LoseMembers leaves the victim to its clients, so two nodes serve the same keys.
	LoseMembers = Fault{"lose the members", hasNetwork, loseMembers}
	Split       = Fault{"split", hasNetwork, split}
	CutLink     = Fault{"cut a link", hasNetwork, cutLink}
	CutOneWay   = Fault{"cut one way", hasNetwork, cutOneWay}
	SlowLink    = Fault{"slow link", hasNetwork, slowLink}

	SlowDisk           = Fault{"slow disk", hasSlowableDisk, slowDisk}
	CutDatabase        = Fault{"cut the database", hasRemoteDatabase, cutDatabase("OUTPUT -p tcp --dport ")}
	CutDatabaseReplies = Fault{"cut the database's replies", hasRemoteDatabase, cutDatabase("INPUT -p tcp --sport ")}
	RestartDatabase    = Fault{"restart the database", hasPostgres, restartDatabase}
	JumpDatabaseClock  = Fault{"jump of the database's clock", hasFakeClock, jumpDatabaseClock}
	KillRouter         = Fault{"kill a router", hasShards, killRouter}
	KillPrimary        = Fault{"kill a shard's primary", hasShards, killPrimary}
	MoveChunk          = Fault{"move a chunk", hasShards, moveChunk}
)

// Exits lists the ways in which nodes exit.
var Exits = []Fault{Kill, KillTwo, KillAll, KillWhileStarting, KillDuringLeave, Leave}

// All lists the faults that may hit any node at any time. Damage to files may hit only a minority of the voters, so a
// Schedule adds it separately; see disk.go.
var All = slices.Concat(Exits, []Fault{
	Freeze, FreezeNode, KillNode, KillApp, FreezeApp,
	PowerOff, Isolate, Mute, LoseMembers, Split, CutLink, CutOneWay, SlowLink,
	SlowDisk, CutDatabase, CutDatabaseReplies, RestartDatabase, JumpDatabaseClock, KillRouter, KillPrimary, MoveChunk,
})

// AppliesTo reports whether the cluster has what the fault needs.
func (f Fault) AppliesTo(c *fixture.Cluster) bool { return f.applies(c) }

func always(*fixture.Cluster) bool            { return true }
func hasApps(c *fixture.Cluster) bool         { return c.Node(0).App != nil }
func hasNetwork(c *fixture.Cluster) bool      { return c.Network != nil }
func hasSlowableDisk(c *fixture.Cluster) bool { return c.Store.IsBuiltin() || c.Store.Program != "" }
func hasSmallDisks(c *fixture.Cluster) bool   { return c.Store.IsBuiltin() && c.DiskMiB > 0 }
func hasPostgres(c *fixture.Cluster) bool     { return c.Store.Postgres != nil }
func hasShards(c *fixture.Cluster) bool       { return c.Store.Shards != nil }
func hasFakeClock(c *fixture.Cluster) bool    { return c.Store.SetClock != nil }
func hasRemoteDatabase(c *fixture.Cluster) bool {
	return hasNetwork(c) && len(c.Store.Ports) > 0
}

// Together returns one repair that makes several, in order.
func Together(repairs ...func()) func() {
	return func() {
		for _, repair := range repairs {
			repair()
		}
	}
}

// nothingToRepair is the repair of a fault that is over at once.
func nothingToRepair() {}

// sleepUpTo sleeps for a random duration below limit, to vary the timing of faults.
func sleepUpTo(r *rand.Rand, limit time.Duration) { time.Sleep(time.Duration(r.Int64N(int64(limit)))) }
