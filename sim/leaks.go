package sim

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"runtime/pprof"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"
	"weak"

	"github.com/meshnode/meshnode/node"
)

// processLabel is the profiling label of the goroutines of a node's process. A goroutine inherits
// it from the goroutine that starts it.
const processLabel = "sim-process"

// exitedProcess records a process that has exited, for leak detection.
type exitedProcess struct {
	label string
	node  weak.Pointer[node.Node]
	at    time.Time
}

func newExitedProcess(label string, n *node.Node) exitedProcess {
	return exitedProcess{label: label, node: weak.Make(n), at: time.Now()}
}

// leaks reports the goroutines that outlive processes that exited at least grace ago, and with checkMemory also
// the nodes. It is slow, because it dumps all goroutines and runs the garbage collector.
//
// memberlist's goroutines and suspicion timers outlive their process by a few probe intervals, so
// grace should be a minute or more.
func (c *Cluster) leaks(grace time.Duration, checkMemory bool) []string {
	c.mu.Lock()
	exited := map[string]exitedProcess{}
	for _, r := range c.exited {
		if time.Since(r.at) >= grace {
			exited[r.label] = r
		}
	}
	c.mu.Unlock()
	if len(exited) == 0 {
		return nil
	}
	var found []string
	at := dumpGoroutines(c.id())
	for process, stacks := range at.byProcess {
		if _, done := exited[process]; done {
			found = append(found, describeLeak(process, stacks, c.cfg.AllowLeaks, processAdvice)...)
		}
	}
	sort.Strings(found)
	if !checkMemory {
		return found
	}
	purgeStoppedTimers()
	for range maxCollections {
		runtime.GC()
		if maps.DeleteFunc(exited, func(_ string, r exitedProcess) bool { return r.node.Value() == nil }); len(exited) == 0 {
			break
		}
	}
	for process := range exited {
		found = append(found, process+" is still in memory: "+at.retainers(process))
	}
	sort.Strings(found)
	return found
}

// purgeStoppedTimers releases the functions of stopped timers. In virtual time, the runtime may keep
// them until they would have fired, unless a rescheduled timer makes it rebuild its heap.
func purgeStoppedTimers() {
	timer := time.AfterFunc(time.Hour, func() {})
	timer.Reset(time.Nanosecond)
	time.Sleep(time.Microsecond)
}

// maxCollections is how many garbage collections a node must survive to count as leaked. Any one
// of them may keep an unreachable object: a sync.Pool holds its items for two cycles, and the
// runtime scans a preempted goroutine, such as one of a parallel test, conservatively.
const maxCollections = 10

// How to stop a leaked goroutine.
const (
	processAdvice = "goroutines started by Setup or handlers must exit when the node's Done channel closes"
	testAdvice    = "goroutines that the test starts must exit when its function returns"
)

// stack has the functions of a goroutine, the innermost first.
type stack []string

// plainName removes the type arguments from the name of a function.
func plainName(function string) string { return strings.ReplaceAll(function, "[...]", "") }

// ownFunctions omits the functions that any goroutine may wait in or be started by, unless there are no others.
func (s stack) ownFunctions() stack {
	own := slices.DeleteFunc(slices.Clone(s), func(name string) bool {
		general := []string{"runtime.", "sync.", "internal/", "time.", "golang.org/x/sync/"}
		return slices.ContainsFunc(general, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
	})
	switch {
	case len(own) > 0:
		return own
	case len(s) > 0:
		return s
	}
	return stack{"an unknown place"}
}

// place returns the function in which the goroutine waits now.
func (s stack) place() string { return plainName(s.ownFunctions()[0]) }

// entry returns the function with which the goroutine has started. Unlike place, it is the same in every run.
func (s stack) entry() string {
	own := s.ownFunctions()
	return plainName(own[len(own)-1])
}

// isIn reports whether the stack has one of the functions, or a closure of one.
func (s stack) isIn(functions []string) bool {
	return slices.ContainsFunc(s, func(name string) bool {
		return slices.ContainsFunc(functions, func(f string) bool { return strings.HasPrefix(plainName(name)+".", plainName(f)+".") })
	})
}

// countByPlace says how many goroutines wait in each function.
func countByPlace(stacks []stack) string {
	counts := map[string]int{}
	for _, s := range stacks {
		counts[s.place()]++
	}
	var parts []string
	for _, place := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, fmt.Sprintf("%d goroutine(s) in %s", counts[place], place))
	}
	return strings.Join(parts, "; ")
}

// describeLeak returns one error for the goroutines that their owner has left, or none if all are allowed.
func describeLeak(owner string, stacks []stack, allowed []string, advice string) []string {
	stacks = slices.DeleteFunc(slices.Clone(stacks), func(s stack) bool { return s.isIn(allowed) })
	if len(stacks) == 0 {
		return nil
	}
	var entries []string
	for _, s := range stacks {
		entries = append(entries, s.entry())
	}
	slices.Sort(entries)
	return []string{fmt.Sprintf("%s left %s: %s.\nIf a library cannot stop them, set this in sim.Config:\n\tAllowLeaks: %#v",
		owner, countByPlace(stacks), advice, slices.Concat(allowed, slices.Compact(entries)))}
}

// retainers suggests why the node of an exited process is still in memory. The runtime does not
// reveal the actual reference.
func (g *goroutines) retainers(process string) string {
	if len(g.byProcess[process]) > 0 {
		return "the goroutines that it left may hold its node"
	}
	text := "it has no goroutine left, so a variable, a field or a closure holds its node, or an object created for it: a client, a stream or a timer"
	if len(g.others) > 0 {
		text += "; candidates among the other goroutines: " + countByPlace(g.others)
	}
	return text + ". Release it when the process exits"
}

// goroutines is a dump of all goroutines.
type goroutines struct {
	byProcess map[string][]stack
	others    []stack // started by the test's own code, outside any simulated process
}

// dumpGoroutines groups all goroutines by their process in the cluster with the given id.
func dumpGoroutines(id string) *goroutines {
	var b bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&b, 1) // writing to a buffer cannot fail
	found := &goroutines{byProcess: map[string][]stack{}}
	label := regexp.MustCompile(`"` + processLabel + `":"` + id + `([^"]+)"`)
	for _, record := range strings.Split(b.String(), "\n\n") {
		stacks := parseRecord(record)
		if m := label.FindStringSubmatch(record); m != nil {
			found.byProcess[m[1]] = append(found.byProcess[m[1]], stacks...)
		} else if strings.Contains(record, "\n#\t") && !strings.Contains(record, processLabel) && !background(record) {
			found.others = append(found.others, stacks...)
		}
	}
	return found
}

// background reports whether a goroutine profile record belongs to the runtime, package testing or
// the simulator.
func background(record string) bool {
	for _, of := range []string{"\ttesting.", "\ttesting/", "\truntime.main", "/sim/simtime.", "/internal/base/pause.Every", "\truntime/pprof.", "\tos/signal.", "/sim.(*Cluster)."} {
		if strings.Contains(record, of) {
			return true
		}
	}
	return false
}

// parseRecord returns one stack for each goroutine in a record of the goroutine profile.
func parseRecord(record string) []stack {
	var functions stack
	count := 0
	for line := range strings.Lines(record) {
		switch fields := strings.Fields(line); {
		case len(fields) < 3:
		case fields[1] == "@": // 3 @ 0x43e1ce 0x44e6c5
			count, _ = strconv.Atoi(fields[0]) // The runtime has printed a number.
		case fields[0] == "#" && fields[1] != "labels:": // # 0x44e6c5 time.Sleep+0x115 /go/src/runtime/time.go:338
			name, _, _ := strings.Cut(fields[2], "+0x")
			functions = append(functions, name)
		}
	}
	return slices.Repeat([]stack{functions}, count)
}
