//go:build process

package proctest

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/meshnode/meshnode/admin"
	"github.com/meshnode/meshnode/internal/checks/testkit"
)

// builtinFaults injects the faults that concern the built-in store. Each member's directory is on a
// small file system of its own.
//
// Invariant: at most one replica of the configuration has damaged files. Damage to the database may
// go unnoticed for a long time, so further damage hits the same replica until it is replaced.
type builtinFaults struct {
	*faultCluster
	damaged string   // the id of the replica that was damaged last
	doomed  []string // the ids of replicas whose damage must lead to their removal
	voters  []int    // the members that were voters at the start of the round
	disk    deck
}

// Members that hold the built-in store crash, stall, leave and lose packets, several at a time, and
// a minority loses its files. Calls stay linearizable, and each acknowledged append, timer and
// message is applied once.
func TestStoreFaults(t *testing.T) {
	t.Parallel()
	if !inPrivateNetwork(t) {
		return
	}
	c := &builtinFaults{faultCluster: newFaultCluster(t)}
	c.where, c.disk.faults = onBuiltin(t), c.diskFaults()
	for _, name := range c.names {
		disk := filepath.Dir(c.where.of(name))
		must(t, os.Mkdir(disk, 0o700))
		c.net.run("mount", "-t", "tmpfs", "-o", "size=192m", "tmpfs", disk)
		t.Cleanup(func() { c.net.run("umount", "--lazy", disk) })
	}
	c.checkLinearizable(func(d time.Duration) {
		c.injectFaults(d, append(c.memberFaults(), c.clusterFaults()...), c.beginRound)
		c.awaitVoters(c.doomed...)
	})
}

func (c *builtinFaults) clusterFaults() []fault {
	return []fault{
		{"kill all", func(int) func() {
			for _, p := range c.members {
				_ = p.cmd.Process.Kill() // it may have exited already
			}
			for i, p := range c.members {
				<-p.done
				c.startMember(i)
			}
			return func() {}
		}},
		{"split", func(i int) func() { return c.cut([]int{i, c.other(i)}) }},
		// Both still reach all other members.
		{"partial partition", func(i int) func() {
			ip := c.hosts[c.other(i)].ip
			return c.drop(i, "INPUT -s "+ip, "OUTPUT -d "+ip)
		}},
	}
}

// cut separates one side from all other members. The callers reach both sides.
func (c *builtinFaults) cut(side []int) (repair func()) {
	var rules []string
	for i, h := range c.hosts {
		if !slices.Contains(side, i) {
			rules = append(rules, "INPUT -s "+h.ip, "OUTPUT -d "+h.ip)
		}
	}
	first, second := c.drop(side[0], rules...), c.drop(side[1], rules...)
	return func() { first(); second() }
}

// beginRound injects a disk fault into a voter, and prefers the voters for the round's other faults.
// Once each kind has occurred, half of the rounds start at once and without one, so that their
// faults hit the recovery from the previous round.
func (c *builtinFaults) beginRound() round {
	r := round{victims: c.rng.Perm(len(c.members))}
	if c.disk.isExhausted() && c.rng.IntN(2) == 0 {
		return r
	}
	voters := c.awaitVoters(c.doomed...)
	c.voters = nil
	for _, v := range voters {
		c.voters = append(c.voters, slices.Index(c.names, v.Node))
	}
	victim := slices.IndexFunc(voters, func(n admin.StoreNode) bool { return n.Replica == c.damaged })
	if victim < 0 {
		victim = c.rng.IntN(len(voters))
	}
	c.damaged = voters[victim].Replica
	r.repairs = append(r.repairs, c.inject(&c.disk, c.voters[victim]))
	first := c.voters[c.rng.IntN(2)] // the leader, half of the time
	r.victims = slices.Insert(slices.DeleteFunc(r.victims, func(i int) bool { return i == first }), 0, first)
	r.more = !c.disk.isExhausted()
	return r
}

func (c *builtinFaults) diskFaults() []fault {
	// offline returns a fault that changes the directory between a kill and a restart.
	offline := func(change func(dir string)) func(int) func() {
		return func(i int) func() {
			c.members[i].kill()
			change(c.dir(i))
			c.startMember(i)
			return func() {}
		}
	}
	wipe := func(dir string) {
		must(c.t, os.RemoveAll(dir))
		c.doomed = append(c.doomed, c.damaged)
	}
	copyFrom := func(source, i int) func() {
		backup := c.dir(i) + ".copy"
		c.signal(source, syscall.SIGSTOP)
		c.net.run("cp", "-a", c.dir(source), backup)
		c.signal(source, syscall.SIGCONT)
		c.wait(300 * time.Millisecond) // the copy becomes stale
		return offline(func(dir string) { wipe(dir); must(c.t, os.Rename(backup, dir)) })(i)
	}
	return []fault{
		{"wipe", offline(wipe)},
		// The source is the member itself, which then forgets its latest writes, or another voter.
		{"copy", func(i int) func() { return copyFrom(c.voters[c.rng.IntN(len(c.voters))], i) }},
		{"truncate", offline(c.corrupt(func(content []byte, at int) []byte { return content[:at] }))},
		{"flip a bit", offline(c.corrupt(func(content []byte, at int) []byte { content[at] ^= 1 << c.rng.IntN(8); return content }))},
		{"full disk", c.fillDisk},
	}
}

func (c *builtinFaults) dir(i int) string { return c.where.of(c.names[i]) }

// corrupt returns a function that changes the first half of the log or the database in place. All of
// that is synced and checked in the log, but may be unused in the database.
func (c *builtinFaults) corrupt(change func(content []byte, at int) []byte) func(dir string) {
	return func(dir string) {
		path := filepath.Join(dir, "state.db")
		if c.rng.IntN(2) == 0 {
			path, c.doomed = filepath.Join(dir, "redo.log"), append(c.doomed, c.damaged)
		}
		content, err := os.ReadFile(path)
		must(c.t, err)
		at := c.rng.IntN(len(content) / 2)
		c.t.Logf("  %s at %d of %d bytes", filepath.Base(path), at, len(content))
		must(c.t, os.WriteFile(path, change(content, at), 0o600))
	}
}

// fillDisk fills the file system of member i, and waits until its replica has failed.
func (c *builtinFaults) fillDisk(i int) (repair func()) {
	failures := func() int { return strings.Count(c.members[i].log.String(), "the store's replica has failed") }
	before := failures()
	filler, err := os.Create(c.dir(i) + ".filler")
	must(c.t, err)
	defer filler.Close()
	for block := bytes.Repeat([]byte{1}, 1<<20); err == nil; {
		_, err = filler.Write(block)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		c.t.Fatal(err)
	}
	testkit.EventuallyWithReason(c.t, testkit.Timeout, func() bool {
		_, _ = filler.Write(make([]byte, 64<<10)) // takes any space that the member has freed
		return failures() > before
	}, func() string { return c.names[i] + " does not notice that its disk is full" })
	return func() { must(c.t, os.Remove(filler.Name())) }
}
