package entity

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/execution"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// maxChain limits the length of execution.ChainMetadata, in bytes.
	maxChain = 32 << 10
	// cycleGrace is how long a call waits for a turn on its own chain before it counts as a cycle.
	// The call may come from a goroutine that the turn does not wait for.
	cycleGrace = 100 * time.Millisecond
)

// chain returns the execution.ChainMetadata for the calls that this turn makes. The turn's element
// is its id, a space, and the entity's name.
func (c *Context) chain() string {
	p := c.population
	if c.turn.Load() == 0 {
		c.turn.CompareAndSwap(0, p.turns.Add(1))
	}
	return c.about.Metadata[execution.ChainMetadata] + c.chainElement() + "\x00"
}

func (c *Context) chainElement() string {
	name := strconv.Quote(c.population.name + "/" + c.entity.key) // escapes zero bytes
	return strconv.FormatUint(c.turn.Load(), 36) + " " + name[1:len(name)-1]
}

// checkChain refuses a call whose chain is too long to pass on.
func checkChain(about *rpc.Info) error {
	if chain := about.Metadata[execution.ChainMetadata]; len(chain) > maxChain {
		return rpc.Errorf(rpc.ResourceExhausted, "%d entities wait for each other", strings.Count(chain, "\x00"))
	}
	return nil
}

// suspectCycle checks whether the running turn of an entity is on the chain of a call that has to
// wait for it. If so, it returns the error for the call, which applies if that turn is still
// running after grace.
func suspectCycle(call, running *Context) (grace time.Duration, err error) {
	chain := call.about.Metadata[execution.ChainMetadata]
	if chain == "" || running.turn.Load() == 0 {
		return 0, nil
	}
	elements := strings.Split(strings.TrimSuffix(chain, "\x00"), "\x00")
	start := slices.Index(elements, running.chainElement())
	if start < 0 {
		return 0, nil
	}
	var names []string
	for _, element := range elements[start:] {
		if _, name, isTurn := strings.Cut(element, " "); isTurn {
			names = append(names, name)
		}
	}
	grace = time.Until(deadlineOf(call)) / 2
	if !slices.Contains(elements[start:], execution.ChainDetached) {
		grace = min(grace, cycleGrace)
	}
	return grace, rpc.Errorf(rpc.FailedPrecondition, "%.128s would wait for itself: %.1024s → %.128[1]s", names[0], strings.Join(names, " → "))
}
