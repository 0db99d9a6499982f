package node

import (
	"encoding/hex"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/meshnode/meshnode/internal/codec/mprpc"
	"github.com/meshnode/meshnode/internal/metrics"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/mesh"
)

const (
	// maxMethods is how many methods have counters of their own. Names come from gateways and
	// clients as well, so the methods beyond it share one set.
	maxMethods = 200
	// otherMethods is the name of that set.
	otherMethods = "other"
	// codeCount is the number of counters by code: one for each known code, at its number, and one
	// for all others.
	codeCount = int(rpc.NotOwner) + 2
	destKinds = int(rpc.ToOwners) + 1
)

// byCode counts calls by how they ended.
type byCode [codeCount]metrics.Counter

func (c *byCode) add(code rpc.Code) { c[min(uint64(code), uint64(codeCount-1))].Add(1) }

// each yields the counts that are not zero, with the names of their codes.
func (c *byCode) each(yield func(code string, n uint64)) {
	for i := range c {
		if n := c[i].Load(); n > 0 {
			name := "other"
			if i < codeCount-1 {
				name = rpc.Code(i).String()
			}
			yield(name, n)
		}
	}
}

// methodStats holds what a node counts of one method, as a caller and as a server.
type methodStats struct {
	name   string
	failed [destKinds]byCode          // calls made that failed
	others [destKinds]metrics.Counter // calls made to other destinations than keys
	took   metrics.Histogram          // calls made, from beginning to end
	p95    *metrics.Recent            // of took

	served  byCode
	running metrics.Histogram // handlers that are not inline
}

func newMethodStats(name string) *methodStats {
	m := &methodStats{name: name}
	m.p95 = metrics.NewRecent(&m.took, 0.95)
	return m
}

// methods holds the counters of all methods. Reading is lock-free: the map is replaced, never
// changed.
//
// Invariant: it has at most maxMethods entries and otherMethods.
type methods struct {
	latest [64]atomic.Pointer[knownMethod] // by address of the Spec: faster than by name

	mu   sync.Mutex
	all  atomic.Pointer[map[string]*methodStats]
	more []programMetrics // of AddMetrics
}

// knownMethod holds the counters that were last used for the calls of one Spec.
type knownMethod struct {
	spec  *rpc.Spec
	stats *methodStats
}

func (m *methods) init() {
	m.all.Store(&map[string]*methodStats{otherMethods: newMethodStats(otherMethods)})
}

// ofSpec is of for the name of a spec.
func (m *methods) ofSpec(s *rpc.Spec) *methodStats {
	slot := &m.latest[uintptr(unsafe.Pointer(s))>>5%uintptr(len(m.latest))]
	if known := slot.Load(); known != nil && known.spec == s {
		return known.stats
	}
	stats := m.of(s.Name())
	slot.Store(&knownMethod{s, stats})
	return stats
}

// of returns the counters of a method.
func (m *methods) of(name string) *methodStats {
	if s := (*m.all.Load())[name]; s != nil {
		return s
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	all := *m.all.Load()
	if s := all[name]; s != nil {
		return s
	}
	if len(all) > maxMethods {
		return all[otherMethods]
	}
	next := maps.Clone(all)
	next[name] = newMethodStats(name)
	m.all.Store(&next)
	return next[name]
}

// sorted returns the counters in the order of their names.
func (m *methods) sorted() []*methodStats {
	all := *m.all.Load()
	sorted := make([]*methodStats, 0, len(all))
	for _, name := range slices.Sorted(maps.Keys(all)) {
		sorted = append(sorted, all[name])
	}
	return sorted
}

// traceOf returns the id of the trace that metadata name, if that is sampled. They may come from
// strangers.
func traceOf(m rpc.Metadata) string {
	if len(m) == 0 {
		return ""
	}
	parent := m["traceparent"] // version-trace-span-flags, as the W3C has it
	if len(parent) < 55 || !strings.ContainsRune("13579bdf", rune(parent[54])) {
		return ""
	}
	trace := parent[3:35]
	if _, err := hex.DecodeString(trace); err != nil {
		return ""
	}
	return strings.Clone(trace) // the rest need not stay
}

// made counts a call that this node made. Counting costs time, because processors compete for the
// memory. So it does not count what can be derived.
func (m *methodStats) made(kind rpc.DestKind, err error, took time.Duration) {
	m.took.Observe(took)
	if kind != rpc.ToKey {
		m.others[kind].Add(1)
	}
	if err != nil {
		m.failed[kind].add(rpc.CodeOf(err))
	}
}

// eachMade yields how many calls were made, by destination and code.
func (m *methodStats) eachMade(yield func(kind rpc.DestKind, code string, n uint64)) {
	var s metrics.Snapshot
	m.took.Snapshot(&s)
	keyed := s.Count()
	for kind := range m.others {
		keyed -= min(m.others[kind].Load(), keyed)
	}
	for kind := range m.failed {
		good := m.others[kind].Load()
		if rpc.DestKind(kind) == rpc.ToKey {
			good = keyed
		}
		m.failed[kind].each(func(code string, n uint64) {
			good -= min(n, good) // the two counters do not change at the same instant
			yield(rpc.DestKind(kind), code, n)
		})
		if good > 0 {
			yield(rpc.DestKind(kind), rpc.OK.String(), good)
		}
	}
}

// Counter identifies a number that a Node counts since its start, in addition to the counters of
// its transport.
type Counter int

// The counters.
const (
	LocalCalls         Counter = iota // calls that this node served for itself
	Redirects                         // calls that a peer refused as NotOwner
	NotOwnerSent                      // calls that this node refused as NotOwner
	Retries                           // attempts after the first
	Failovers                         // calls that a next owner answered, as the owner was gone
	FailoversServed                   // calls that this node served, as the owner was gone
	RelayedCalls                      // calls that reached their owner through another node
	Relays                            // calls relayed to an owner that the caller could not reach
	Spills                            // calls that went past an owner with more than its share
	SpillsServed                      // calls that this node served for an owner with more than its share
	Hedges                            // second attempts beside a first
	HedgesWon                         // those whose answer came first
	BudgetExhausted                   // retries that the budget did not allow
	Shed                              // calls that this node refused because of overload
	Suspicions                        // members that this node told gossip to suspect
	TableChanges                      // new ownership tables
	MovedPartitions                   // partitions that changed their owner with these tables
	GainedPartitions                  // those that this node gained
	LostPartitions                    // those that it lost
	HeldCalls                         // calls that waited for the state of their partition
	PartitionsSent                    // partitions whose state another node got from this one
	PartitionsReceived                // partitions whose state came from another node
	HandoverFailures                  // exports and imports that failed
	HandoverInterrupts                // partitions whose handoff waited long for in-flight calls
	PartitionsOrphaned                // partitions opened empty, as their owner was declared dead
	PartitionsMerged                  // copies that were merged into partitions of this node
	MergeConflicts                    // keys that had changed in both copies
	Panics                            // program code that panicked or ended its goroutine
	PoisonCalls                       // calls given up, as processes went down serving them
	BadBodies                         // requests that could not be expanded or decoded
	KeyedUnserved                     // calls to keys of this node for methods that it does not serve
	CallersRefused                    // calls whose sender was not believed about the caller
	CallsDenied                       // calls whose caller lacked the required role

	IdentitiesProven  // members that proved their identity by TLS
	IdentitiesRefused // failed tries of a member to prove it
	IdentitiesLapsed  // members whose certificate has expired or is no longer trusted
	counterCount
)

// counters holds the name of each counter, and a help text that says what it counts and what a rise
// means.
var counters = [counterCount]struct{ name, help string }{
	LocalCalls:         {"local_calls", "Calls of this node that it served itself. A rise is traffic that needs no network."},
	Redirects:          {"redirects", "Calls of this node that a peer refused as NotOwner. A rise for a moment goes with every change of the members; a steady one means tables that differ."},
	NotOwnerSent:       {"not_owner_sent", "Calls that this node refused because it does not own their key. A rise for a moment goes with every change of the members; a steady one means tables that differ."},
	Retries:            {"retries", "Attempts at calls after their first. A rise means peers that fail or are out of reach."},
	Failovers:          {"failovers", "Calls of this node that another owner answered in the place of one that is gone. A rise means that an owner is out of reach."},
	FailoversServed:    {"failovers_served", "Calls that this node served in the place of an owner that is gone. A rise means that an owner is out of reach."},
	RelayedCalls:       {"relayed_calls", "Calls of this node that reached their owner through another one. A rise means that this node cannot reach an owner that lives."},
	Relays:             {"relays", "Calls that this node passed on to an owner that their caller could not reach. A rise means a network that is cut in part."},
	Spills:             {"spills", "Calls of this node that went past an owner with more than its share. A rise means hot keys or a slow owner."},
	SpillsServed:       {"spills_served", "Calls that this node served for an owner with more than its share. A rise means hot keys or a slow owner."},
	Hedges:             {"hedges", "Second attempts that this node made beside a first that took long. A rise means slow answers."},
	HedgesWon:          {"hedges_won", "Second attempts whose answer came before that of the first. A rise means that hedges help."},
	BudgetExhausted:    {"budget_exhausted", "Retries and hedges that the budget did not allow. A rise means that so many calls fail that more attempts would do harm."},
	Shed:               {"shed", "Calls that this node refused because it had enough to do. A rise means overload."},
	Suspicions:         {"suspicions", "Members that this node told gossip to suspect, because they did not answer. A rise means members that froze or crashed."},
	TableChanges:       {"table_changes", "New ownership tables. A rise goes with members that join, leave or fail."},
	MovedPartitions:    {"moved_partitions", "Partitions that changed their owner, anywhere in the cluster. A rise goes with table_changes."},
	GainedPartitions:   {"gained_partitions", "Partitions that this node came to own. A rise goes with members that leave or fail, or with its own start."},
	LostPartitions:     {"lost_partitions", "Partitions that this node ceased to own. A rise goes with members that join."},
	HeldCalls:          {"held_calls", "Calls that waited for the state of their partition. An increase accompanies every join and leave."},
	PartitionsSent:     {"partitions_sent", "Partitions whose state this node has sent to their new owner. A rise goes with members that join, or with its own leave."},
	PartitionsReceived: {"partitions_received", "Partitions whose state has come from their former owner. A rise goes with members that leave, or with this node's start."},
	HandoverFailures:   {"handover_failures", "Failed exports and imports of partitions. They are retried while calls wait. Alert on any increase; the log has the error."},
	HandoverInterrupts: {"handover_interrupts", "Partitions whose handoff waited for in-flight calls longer than InterruptAfter. An increase means slow handlers."},
	PartitionsOrphaned: {"partitions_orphaned", "Partitions that this node opened without their state, because their owner was declared dead. Any increase means lost in-memory state, unless that owner returns."},
	PartitionsMerged:   {"partitions_merged", "Second copies of partitions that this node merged into its own. An increase follows a false death or a network partition."},
	MergeConflicts:     {"merge_conflicts", "Keys that had changed in both copies of a merged partition. Any increase may mean overwritten writes; for entities, the log names the keys."},
	Panics:             {"panics", "Handlers, interceptors and hooks that panicked or ended their goroutine; their callers got Internal. Any rise is a bug; the log has the stack."},
	PoisonCalls:        {"poison_calls", "Calls of this node that it did not carry on, because two nodes went down while they served them. Any rise means requests that kill the process that serves them; the log names the method and the key."},
	BadBodies:          {"bad_bodies", "Requests that could not be expanded or decoded. A rise means callers with other types or a broken encoder."},
	KeyedUnserved:      {"keyed_unserved", "Calls by key for keys that this node owns, of methods that it does not serve. Either nobody serves the service, or its members serve different methods of it."},
	CallersRefused:     {"callers_refused", "Calls whose sender was not believed for whom it carries them. Any rise means a member that is not proven, or a liar."},
	CallsDenied:        {"calls_denied", "Calls rejected because the caller lacks the role that the method requires. An increase means a misconfigured or misused credential; the log names the caller."},
	IdentitiesProven:   {"identities_proven", "Members that proved by their certificate who they are. A rise goes with members that join or restart."},
	IdentitiesRefused:  {"identities_refused", "Tries at which a member did not prove who it is. A rise means wrong or expired certificates; the log names the member."},
	IdentitiesLapsed:   {"identities_lapsed", "Members that were proven and are no more: their certificate has expired, or its CA is not trusted any more. Any rise means a certificate to replace; the log names the member."},
}

// String returns the counter's name in snake case, as metrics use it.
func (c Counter) String() string { return counters[c].name }

// Help returns a sentence or two on what is counted, and what a rise means.
func (c Counter) Help() string { return counters[c].help }

// ejectionsName is the name of the counter that package health keeps.
const ejectionsName = "ejections"

// CounterHelp returns, by name, what the counters of Node.Stats count and what a rise means. The
// map is the caller's.
func CounterHelp() map[string]string {
	all := mprpc.Help()
	maps.Copy(all, mesh.CounterHelp())
	all[ejectionsName] = "Peers that were left out of calls to any node for a while, because they answered badly. A rise means peers in trouble."
	for c := range counterCount {
		all[c.String()] = c.Help()
	}
	return all
}

type stats struct{ counts [counterCount]atomic.Uint64 }

func (s *stats) add(c Counter) { s.counts[c].Add(1) }

// Count returns the value of one counter.
func (n *Node) Count(c Counter) uint64 { return n.stats.counts[c].Load() }

// Stats returns every counter of the node and its transport by name. The map is the caller's.
func (n *Node) Stats() map[string]uint64 {
	all := make(map[string]uint64)
	if n.endpoint != nil {
		maps.Copy(all, n.endpoint.Stats())
	}
	if n.serving.msgpackRPC != nil {
		maps.Copy(all, n.serving.msgpackRPC.Stats())
	}
	if n.cfg.TLS != nil {
		maps.Copy(all, n.cfg.TLS.Stats())
	}
	all[ejectionsName] = n.routing.health.Ejections()
	for c := range counterCount {
		all[c.String()] = n.stats.counts[c].Load()
	}
	return all
}
