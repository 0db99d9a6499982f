package simtime

import (
	"regexp"
	"runtime"
	"strings"
)

// goroutine is one stack of runtime.Stack.
type goroutine struct {
	state, bubble string
	frames        []frame  // the innermost first, without those of the packages sync and runtime
	functions     []string // of all frames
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
			g.functions = append(g.functions, m[1])
			if !locking.MatchString(m[1]) {
				g.frames = append(g.frames, frame{m[1], m[2], m[3]})
			}
		}
		all = append(all, g)
	}
	return all
}

// findForeignWait returns the position of a wait for a channel that does not belong to the waiter's bubble, or "".
func findForeignWait(all []goroutine) string {
	for _, g := range all {
		usesChannel := strings.HasPrefix(g.state, "chan ") || strings.HasPrefix(g.state, "select")
		if usesChannel && !strings.Contains(g.state, "(durable)") && len(g.frames) > 0 {
			return g.frames[0].file + ":" + g.frames[0].line
		}
	}
	return ""
}

func allStacks() []byte {
	stacks := make([]byte, 64<<20)
	return stacks[:runtime.Stack(stacks, true)]
}
