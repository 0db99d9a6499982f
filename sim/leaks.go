package sim

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"runtime"
	"runtime/pprof"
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
	process string
	node    weak.Pointer[node.Node]
	at      time.Time
}

func newExitedProcess(process string, n *node.Node) exitedProcess {
	return exitedProcess{process: process, node: weak.Make(n), at: time.Now()}
}

// leaks reports the goroutines and nodes that outlive processes that exited at least grace ago,
// with advice for each. It is slow, because it runs the garbage collector and dumps all goroutines.
//
// memberlist's goroutines and suspicion timers outlive their process by a few probe intervals, so
// grace should be a minute or more.
func (c *Cluster) leaks(grace time.Duration) []string {
	c.mu.Lock()
	exited := map[string]exitedProcess{}
	for _, r := range c.exited {
		if time.Since(r.at) >= grace {
			exited[r.process] = r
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
			found = append(found, fmt.Sprintf("%s left %s: %s", process, strings.Join(stacks, "; "), goroutineAdvice))
		}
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

// goroutineAdvice is appended to the report of a goroutine leak.
const goroutineAdvice = "goroutines started by Setup or handlers must exit when the node's Done channel closes"

// retainers suggests why the node of an exited process is still in memory. The runtime does not
// reveal the actual reference.
func (g *goroutines) retainers(process string) string {
	if len(g.byProcess[process]) > 0 {
		return "the goroutines that it left may hold its node"
	}
	text := "it has no goroutine left, so a variable, a field or a closure holds its node, or an object created for it: a client, a stream or a timer"
	if len(g.others) > 0 {
		text += fmt.Sprintf("; candidates among the other goroutines: %s", strings.Join(g.others, "; "))
	}
	return text + ". Release it when the process exits"
}

// goroutines summarizes a goroutine dump as counts per blocking function.
type goroutines struct {
	byProcess map[string][]string
	others    []string // started by the test's own code, outside any simulated process
}

// dumpGoroutines groups all goroutines by their process in the cluster with the given id.
func dumpGoroutines(id string) *goroutines {
	var b bytes.Buffer
	_ = pprof.Lookup("goroutine").WriteTo(&b, 1) // writing to a buffer cannot fail
	found := &goroutines{byProcess: map[string][]string{}}
	label := regexp.MustCompile(`"` + processLabel + `":"` + id + `([^"]+)"`)
	for _, record := range strings.Split(b.String(), "\n\n") {
		count, _, _ := strings.Cut(strings.TrimSpace(record), " ")
		what := count + " goroutine(s) in " + topFunction(record)
		if m := label.FindStringSubmatch(record); m != nil {
			found.byProcess[m[1]] = append(found.byProcess[m[1]], what)
		} else if strings.Contains(record, "\n#\t") && !strings.Contains(record, processLabel) && !background(record) {
			found.others = append(found.others, what)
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

// topFunction returns the innermost function of a goroutine profile record that is not part of the
// runtime, sync or time.
func topFunction(record string) string {
	for _, line := range strings.Split(record, "\n") {
		fields := strings.Fields(line)
		if len(fields) < 3 || fields[0] != "#" || fields[1] == "labels:" {
			continue
		}
		name := fields[2]
		if !strings.HasPrefix(name, "runtime.") && !strings.HasPrefix(name, "sync.") && !strings.HasPrefix(name, "internal/") && !strings.HasPrefix(name, "time.") {
			return name
		}
	}
	return "an unknown place"
}

// labelLocked identifies the member's current process.
func (m *Member) labelLocked() string { return m.Name + "#" + strconv.Itoa(m.process) }
