package simtime

import (
	"cmp"
	"fmt"
	"path"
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

// findContention returns nil if no goroutine waits for a mutex. Go does not record who holds one, so it names the
// goroutines whose code is most closely related to the waiter's.
func findContention(all []goroutine) *contention {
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
