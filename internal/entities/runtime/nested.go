package runtime

import (
	"context"
	"encoding/binary"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/call/callid"
	"github.com/meshnode/meshnode/internal/call/rpcstate"
	"github.com/meshnode/meshnode/internal/entities/mailbox"
	"github.com/meshnode/meshnode/rpc"
)

const (
	// maxChain limits the length of rpcstate.ChainMetadata, in bytes.
	maxChain = 32 << 10
	// cycleGrace is how long a call waits for a running call on its own chain before it is reported
	// as a deadlock. It may come from a goroutine that the running handler does not wait for.
	cycleGrace = 100 * time.Millisecond
)

// AwaitCommits implements callid.Parent.
func (r *Run) AwaitCommits(ctx context.Context) error {
	_, err := r.Version(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.returned { // a goroutine that outlives its handler makes independent calls
		return nil
	}
	return err
}

// ChildID implements callid.Parent.
func (r *Run) ChildID(method, key string, request []byte) (callid.ID, bool) {
	c := r.call
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.returned || c.Dedup == nil || c.ID.Token == "" {
		return callid.ID{}, false
	}
	if r.children == nil {
		r.children = map[string]uint64{}
	}
	id := c.ID.Derive([]byte(r.Kind()), []byte(c.Key), []byte(method), []byte(key), request)
	r.children[id.Token]++
	id = id.Derive(binary.AppendUvarint(nil, r.children[id.Token]))
	id.Retry, id.Nested = id.Retry || c.machine.runs > 0, true
	return id, true
}

// Chain implements callid.Parent. A call's element is its chainID, a space, and the entity's name.
func (r *Run) Chain() string {
	return r.Info().Metadata[rpcstate.ChainMetadata] + r.call.chainElement() + "\x00"
}

func (c *call) ensureChainID() uint64 {
	if c.chainID.Load() == 0 {
		c.chainID.CompareAndSwap(0, c.kind.chainIDs.Add(1))
	}
	return c.chainID.Load()
}

func (c *call) chainElement() string {
	name := strconv.Quote(c.kind.cfg.Name + "/" + c.Key) // escapes zero bytes
	return strconv.FormatUint(c.ensureChainID(), 36) + " " + name[1:len(name)-1]
}

// checkChain rejects a call whose chain is too long to extend.
func checkChain(info *rpc.Info) error {
	if chain := info.Metadata[rpcstate.ChainMetadata]; len(chain) > maxChain {
		return rpc.Errorf(rpc.ResourceExhausted, "%d entities wait for each other", strings.Count(chain, "\x00"))
	}
	return nil
}

// suspectCycle checks whether the holder of the turn is on the chain of this queued call, which suggests
// a deadlock. If so, the call fails with err unless the holder has finished when alarm fires.
func (c *call) suspectCycle(holder *mailbox.Ticket) (alarm <-chan time.Time, err error) {
	chain := c.Info.Metadata[rpcstate.ChainMetadata]
	if chain == "" || holder == nil {
		return nil, nil
	}
	elements := strings.Split(strings.TrimSuffix(chain, "\x00"), "\x00")
	start := slices.Index(elements, holder.Call.(*call).chainElement())
	if start < 0 {
		return nil, nil
	}
	var names []string
	for _, element := range elements[start:] {
		if _, name, isCall := strings.Cut(element, " "); isCall {
			names = append(names, name)
		}
	}
	grace := time.Until(mailbox.Deadline(c)) / 2
	if !slices.Contains(elements[start:], rpcstate.ChainDetached) {
		grace = min(grace, cycleGrace)
	}
	return time.After(grace), rpc.Errorf(rpc.FailedPrecondition, "%.128s would wait for itself: %.1024s → %.128[1]s", names[0], strings.Join(names, " → "))
}
