//go:build process && linux

package fault

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/tests/fixture"
)

// damage injects the faults that concern the files of the built-in store.
//
// Invariant: at most one replica of the configuration has damaged files. Damage to the database may
// go unnoticed for a long time, so further damage hits the same replica until it is replaced.
type damage struct {
	damaged     string   // the id of the replica that was damaged last
	toBeRemoved []string // the ids of replicas whose damage must lead to their removal
}

func (d *damage) faults() []Fault {
	return []Fault{
		{"wipe", hasSmallDisks, offline(d.wipe)},
		{"copy", hasSmallDisks, d.replaceWithCopy},
		{"truncate", hasSmallDisks, offline(d.truncate)},
		{"flip a bit", hasSmallDisks, offline(d.flipBit)},
		{"full disk", hasSmallDisks, fillDisk},
	}
}

// chooseTarget chooses the voter to damage next. The peer is any voter, possibly the same.
func (d *damage) chooseTarget(c *fixture.Cluster, r *rand.Rand, voters []admin.StoreNode) Target {
	victim := slices.IndexFunc(voters, func(n admin.StoreNode) bool { return n.Replica == d.damaged })
	if victim < 0 {
		victim = r.IntN(len(voters))
	}
	d.damaged = voters[victim].Replica
	return Target{Cluster: c, Victim: c.Named(voters[victim].Node), Peer: c.Named(voters[r.IntN(len(voters))].Node), Rand: r}
}

func storeDir(n *fixture.Node) string { return filepath.Join(n.Dir, "store") }

// offline changes the victim's files between a kill and a restart.
func offline(change func(Target)) func(Target) func() {
	return func(t Target) func() {
		restart := kill(t)
		change(t)
		restart()
		return nothingToRepair
	}
}

func (d *damage) wipe(t Target) {
	fixture.Must(t.T, os.RemoveAll(storeDir(t.Victim)))
	d.toBeRemoved = append(d.toBeRemoved, d.damaged)
}

// replaceWithCopy gives the victim a stale copy of the peer's files. With its own, it forgets its latest writes.
func (d *damage) replaceWithCopy(t Target) func() {
	copied := storeDir(t.Victim) + ".copy"
	thaw := freeze(Target{Victim: t.Peer})
	fixture.MustExecute(t.T, "cp", "-a", storeDir(t.Peer), copied)
	thaw()
	sleepUpTo(t.Rand, 300*time.Millisecond)
	return offline(func(t Target) {
		d.wipe(t)
		fixture.Must(t.T, os.Rename(copied, storeDir(t.Victim)))
	})(t)
}

func (d *damage) truncate(t Target) {
	d.corrupt(t, func(content []byte, at int) []byte { return content[:at] })
}

func (d *damage) flipBit(t Target) {
	d.corrupt(t, func(content []byte, at int) []byte {
		content[at] ^= 1 << t.Rand.IntN(8)
		return content
	})
}

// corrupt changes the first half of the log or the database in place. All of that is synced and checked in the log,
// but may be unused in the database.
func (d *damage) corrupt(t Target, change func(content []byte, at int) []byte) {
	path := filepath.Join(storeDir(t.Victim), "state.db")
	if t.Rand.IntN(2) == 0 {
		path = filepath.Join(storeDir(t.Victim), "redo.log")
		d.toBeRemoved = append(d.toBeRemoved, d.damaged)
	}
	content, err := os.ReadFile(path)
	fixture.Must(t.T, err)
	at := t.Rand.IntN(len(content) / 2)
	t.T.Logf("  %s at %d of %d bytes", filepath.Base(path), at, len(content))
	fixture.Must(t.T, os.WriteFile(path, change(content, at), 0o600))
}

// fillDisk fills the file system of the victim, and waits until its replica has failed. A replica that notices the lack of space first
// only falls behind, until a spare member replaces it.
func fillDisk(t Target) (repair func()) {
	failures := func() int { return strings.Count(t.Victim.Log.String(), "the store's replica has failed") }
	before := failures()
	hasWarned := func() bool { return strings.Contains(t.Victim.Log.String(), "the store's disk is nearly full") }
	victim := t.Victim.Client()
	filler, err := os.Create(storeDir(t.Victim) + ".filler")
	fixture.Must(t.T, err)
	defer filler.Close()
	for block := bytes.Repeat([]byte{1}, 1<<20); err == nil; {
		_, err = filler.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		t.T.Fatal(err)
	}
	testkit.EventuallyWithReason(t.T, testkit.Timeout, func() bool {
		_, _ = filler.Write(make([]byte, 64<<10)) // takes any space that the member has freed
		return failures() > before || hasWarned() && isSpare(t, victim)
	}, func() string { return t.Victim.Name + " does not notice that its disk is full" })
	return func() { fixture.Must(t.T, os.Remove(filler.Name())) }
}

// isSpare reports whether the victim holds no replica of the store.
func isSpare(t Target, through rpc.Caller) bool {
	status, err := admin.StoreStatus.Call(t.T.Context(), through, nil)
	return err == nil && slices.ContainsFunc(status.Nodes, func(n admin.StoreNode) bool { return n.Node == t.Victim.Name && n.Role == "spare" })
}
