// Package stats holds the counters and latency histograms of a node or client.
package stats

import (
	"sync/atomic"
)

// Counter identifies one of the cumulative counters of a node or client. The transport has its own.
type Counter int

// The counters.
const (
	LocalCalls         Counter = iota // calls that this node served for itself
	Redirects                         // calls that a peer rejected with NotOwner
	NotOwnerSent                      // calls that this node rejected with NotOwner
	Retries                           // attempts after the first
	Failovers                         // calls that a fallback owner answered
	FailoversServed                   // calls that this node served as a fallback owner
	RelayedCalls                      // calls that reached their owner through another node
	Relays                            // calls relayed to an owner that the caller could not reach
	Spills                            // calls that bypassed an overloaded owner
	SpillsServed                      // calls that this node served for an overloaded owner
	Hedges                            // hedged attempts
	HedgesWon                         // hedged attempts that responded first
	BudgetExhausted                   // retries and hedges denied by the retry budget
	Shed                              // calls that this node rejected because of overload
	Suspicions                        // members that this node told gossip to suspect
	Ejections                         // peers that were ejected as outliers
	TableChanges                      // new ownership tables
	MovedPartitions                   // partitions that changed their owner with these tables
	GainedPartitions                  // moved partitions that this node gained
	LostPartitions                    // moved partitions that this node lost
	HeldCalls                         // calls that waited for the state of their partition
	PartitionsSent                    // partitions handed off to another node
	PartitionsReceived                // partitions handed off to this node
	HandoverFailures                  // exports and imports that failed
	HandoverInterrupts                // partitions whose handoff waited long for in-flight calls
	PartitionsOrphaned                // partitions opened empty, as their owner was declared dead
	PartitionsMerged                  // copies that were merged into partitions of this node
	MergeConflicts                    // keys that had changed in both copies
	Panics                            // panics and runtime.Goexit calls in application code
	PoisonCalls                       // calls abandoned because nodes crashed serving them
	BadBodies                         // requests that could not be decompressed or decoded
	KeyedUnserved                     // calls to keys of this node for methods that it does not serve
	CallersRefused                    // forwarded calls from a sender not trusted to forward
	CallsDenied                       // calls whose caller lacked the required role

	IdentitiesProven  // successful identity verifications of members
	IdentitiesRefused // failed identity verification attempts
	IdentitiesLapsed  // members whose certificate has expired or is no longer trusted
	counterCount
)

// counters holds the name and the metric help text of each counter.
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
	Ejections:          {"ejections", "Peers that were left out of calls to any node for a while, because they answered badly. A rise means peers in trouble."},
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

// Stats holds all counters of one node or client. It is safe for concurrent use.
type Stats struct {
	Methods Methods
	counts  [counterCount]atomic.Uint64
}

// New returns counters at zero.
func New() *Stats {
	s := new(Stats)
	s.Methods.all.Store(&map[string]*Method{otherMethods: newMethod(otherMethods)})
	return s
}

// Add increments a counter.
func (s *Stats) Add(c Counter) { s.counts[c].Add(1) }

// AddN adds n to a counter.
func (s *Stats) AddN(c Counter, n uint64) { s.counts[c].Add(n) }

// Values returns the counters by name.
func (s *Stats) Values() map[string]uint64 {
	all := make(map[string]uint64)
	for c := range counterCount {
		all[c.String()] = s.counts[c].Load()
	}
	return all
}

// Help returns the help texts of the counters by name.
func Help() map[string]string {
	all := make(map[string]string)
	for _, c := range counters {
		all[c.name] = c.help
	}
	return all
}
