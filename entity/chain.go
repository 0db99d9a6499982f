package entity

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// maxChain limits the length of rpcstate.ChainMetadata, in bytes.
	maxChain = 32 << 10
	// cycleGrace is how long a call waits for a running call on its own chain before it is reported
	// as a deadlock. It may come from a goroutine that the running handler does not wait for.
	cycleGrace = 100 * time.Millisecond
)

// chain returns the rpcstate.ChainMetadata to send with this handler's calls. It appends this
// call's element: its chainID, a space, and the entity's name.
func (c *Context) chain() string {
	c.ensureChainID()
	return c.info.Metadata[rpcstate.ChainMetadata] + c.chainElement() + "\x00"
}

func (c *Context) ensureChainID() uint64 {
	if c.chainID.Load() == 0 {
		c.chainID.CompareAndSwap(0, c.registry.chainIDs.Add(1))
	}
	return c.chainID.Load()
}

func (c *Context) chainElement() string {
	name := strconv.Quote(c.registry.name + "/" + c.Key()) // escapes zero bytes
	return strconv.FormatUint(c.chainID.Load(), 36) + " " + name[1:len(name)-1]
}

// checkChain rejects a call whose chain is too long to extend.
func checkChain(info *rpc.Info) error {
	if chain := info.Metadata[rpcstate.ChainMetadata]; len(chain) > maxChain {
		return rpc.Errorf(rpc.ResourceExhausted, "%d entities wait for each other", strings.Count(chain, "\x00"))
	}
	return nil
}

// suspectCycle checks whether an entity's running call is on the chain of a call queued behind it,
// which suggests a deadlock. If so, it returns the error with which the queued call should fail if
// the same call is still running after grace.
func suspectCycle(call, running *Context) (grace time.Duration, err error) {
	chain := call.info.Metadata[rpcstate.ChainMetadata]
	if chain == "" || running == nil || running.chainID.Load() == 0 {
		return 0, nil
	}
	elements := strings.Split(strings.TrimSuffix(chain, "\x00"), "\x00")
	start := slices.Index(elements, running.chainElement())
	if start < 0 {
		return 0, nil
	}
	var names []string
	for _, element := range elements[start:] {
		if _, name, isCall := strings.Cut(element, " "); isCall {
			names = append(names, name)
		}
	}
	grace = time.Until(deadlineOf(call)) / 2
	if !slices.Contains(elements[start:], rpcstate.ChainDetached) {
		grace = min(grace, cycleGrace)
	}
	return grace, rpc.Errorf(rpc.FailedPrecondition, "%.128s would wait for itself: %.1024s → %.128[1]s", names[0], strings.Join(names, " → "))
}
