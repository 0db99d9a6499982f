package simtime

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
)

// contention describes a wait for a mutex. testing/synctest does not advance time during such a wait, so a holder that
// needs time never continues.
type contention struct {
	waiter  string   // file:line of the Lock
	holders []string // file:line of the waits during which the mutex may be held
}

func (c *contention) String() string {
	return fmt.Sprintf("a mutex is held across a call or a sleep\n\twaits for the mutex: %s\n\tprobably holds it:   %s\n"+
		"Unlock before the call, or use a channel as the lock: lock := make(chan struct{}, 1); lock <- struct{}{}; defer func() { <-lock }()",
		c.waiter, cmp.Or(strings.Join(c.holders, ", or "), "a goroutine in another package"))
}

// goroutine is one stack of runtime.Stack.
type goroutine struct {
	state, bubble string
	frames        []frame // the innermost first, without those of the packages sync and runtime
}

type frame struct{ function, file, line string }

func (g *goroutine) waitsForMutex() bool {
	return strings.HasPrefix(g.state, "sync.Mutex.") || strings.HasPrefix(g.state, "sync.RWMutex.")
}

// parseStacks returns the goroutines that are in a bubble.
func parseStacks(stacks string) (all []goroutine) {
	header := regexp.MustCompile(`^goroutine .*?\[(.*)synctest bubble (\d+)`)
	call := regexp.MustCompile(`(?m)^(\S+)\(.*\)\n\t(.*):(\d+)`)
	locking := regexp.MustCompile(`^(internal/)?(sync|runtime)\.`)
	for stack := range strings.SplitSeq(stacks, "\n\n") {
		head := header.FindStringSubmatch(stack)
		if head == nil {
			continue
		}
		g := goroutine{state: head[1], bubble: head[2]}
		for _, m := range call.FindAllStringSubmatch(stack, -1) {
			if !locking.MatchString(m[1]) {
				g.frames = append(g.frames, frame{m[1], m[2], m[3]})
			}
		}
		all = append(all, g)
	}
	return all
}

// findContention returns nil if no goroutine waits for a mutex. Go does not record who holds one, so it names the
// goroutines whose code is most closely related to the waiter's.
func findContention(stacks string) *contention {
	all := parseStacks(stacks)
	i := slices.IndexFunc(all, func(g goroutine) bool { return g.waitsForMutex() && len(g.frames) > 0 })
	if i < 0 {
		return nil
	}
	lock := all[i].frames[0]
	c := &contention{waiter: lock.file + ":" + lock.line}
	sameFunction := func(f frame) bool { return f.function == lock.function }
	samePackage := func(f frame) bool { return path.Dir(f.file) == path.Dir(lock.file) }
	for _, isRelated := range []func(frame) bool{sameFunction, samePackage} {
		for _, g := range all {
			if at := slices.IndexFunc(g.frames, isRelated); at >= 0 && g.bubble == all[i].bubble && !g.waitsForMutex() {
				c.holders = append(c.holders, g.frames[at].file+":"+g.frames[at].line)
			}
		}
		if len(c.holders) > 0 {
			break
		}
	}
	slices.Sort(c.holders)
	c.holders = slices.Compact(c.holders)
	return c
}
