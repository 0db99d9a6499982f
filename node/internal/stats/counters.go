// Package stats holds the counters and latency histograms of a node or client.
package stats

import (
	"sync/atomic"

	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/internal/traffic/hotkeys"
)

// Counter identifies one of the cumulative counters of a node or client. The transport has its own.
type Counter int

const (
	LocalCalls       Counter = iota // calls that this node served for itself
	Redirects                       // calls that a peer rejected with NotOwner
	NotOwnerSent                    // calls that this node rejected with NotOwner
	Retries                         // retries and backoff waits, but not redirects or failovers
	Failovers                       // calls that a fallback owner answered
	FailoversServed                 // calls that this node served as a fallback owner
	RelayedCalls                    // attempts that were sent over a relayed connection
	Spills                          // calls that bypassed an overloaded owner
	SpillsServed                    // calls that this node served for an overloaded owner
	BatchItemsServed                // items that this node passed to a batch handler
	RegroupedItems                  // items that were grouped and sent again
	Hedges                          // hedged attempts
	HedgesWon                       // hedged attempts that responded first
	BudgetExhausted                 // retries and hedges denied by the retry budget
	Shed                            // calls that this node rejected because of overload
	Suspicions                      // members that this node reported to gossip as suspect
	ProvedExits                     // members whose exit this node has proved
	RefutedExits                    // of those, the ones that were alive
	MemberTimeouts                  // members that gossip has declared dead without such a proof
	Ejections                       // peers that were ejected as outliers
	TableChanges                    // new ownership tables
	MovedPartitions                 // partitions that changed their owner with these tables
	GainedPartitions                // moved partitions that this node gained
	LostPartitions                  // moved partitions that this node lost
	RebalancedPartitions
	PlacementErrors
	HeldCalls          // calls that waited for the state of their partition
	PartitionsSent     // partitions handed off to another node
	PartitionsReceived // partitions handed off to this node
	HandoffFailures    // exports and imports that failed
	HandoffInterrupts  // partitions whose handoff waited long for in-flight calls
	PartitionsOrphaned // partitions opened empty, as their owner was declared dead
	PartitionsMerged   // copies that were merged into partitions of this node
	MergeConflicts     // keys that had changed in both copies
	Panics             // panics and runtime.Goexit calls in application code
	StragglersCanceled // calls that went on after their quorum, and had to make room
	PoisonCalls        // calls abandoned because nodes crashed serving them
	BadBodies          // requests that could not be decoded
	KeyedUnserved      // calls to keys of this node for methods that it does not serve
	CallersRefused     // forwarded or messages rejected as not from a member
	CallsDenied        // calls whose caller lacked the required role

	IdentitiesProven  // successful identity verifications of members
	IdentitiesRefused // failed identity verification attempts
	IdentitiesLapsed  // members whose certificate has expired or is no longer trusted
	counterCount
)

var counters = [counterCount]struct{ name, help string }{
	LocalCalls:           {"local_calls", "Calls that this node made and served itself, without using the network."},
	Redirects:            {"redirects", "Outgoing calls that a peer rejected with NotOwner. A brief increase follows every membership change; a sustained one means that ownership tables disagree."},
	NotOwnerSent:         {"not_owner_sent", "Incoming calls rejected because this node does not own the key. A brief increase follows every membership change; a sustained one means that ownership tables disagree."},
	Retries:              {"retries", "Call retries and backoff waits, excluding redirects and failovers. An increase means failing or unreachable peers."},
	Failovers:            {"failovers", "Outgoing calls answered by a fallback owner. An increase means that an owner is unreachable."},
	FailoversServed:      {"failovers_served", "Calls that this node served as a fallback owner. An increase means that an owner is unreachable."},
	RelayedCalls:         {"relayed_calls", "Outgoing calls that another member relayed. An increase means that this node cannot connect to a live member; meshnode doctor names the link."},
	Spills:               {"spills", "Outgoing calls that bypassed an overloaded owner. An increase means hot keys or a slow owner."},
	SpillsServed:         {"spills_served", "Calls that this node served for an overloaded owner. An increase means hot keys or a slow owner."},
	BatchItemsServed:     {"batch_items_served", "Items that this node has passed to the handlers of batch methods."},
	RegroupedItems:       {"batch_items_regrouped", "Items of this node's batches that were grouped and sent again, because their owner was unreachable, or their key was moving."},
	Hedges:               {"hedges", "Hedged attempts, sent while a slow first attempt was still in flight. An increase means slow responses."},
	HedgesWon:            {"hedges_won", "Hedged attempts that responded before the first attempt. An increase means that hedging reduces latency."},
	BudgetExhausted:      {"budget_exhausted", "Retries and hedges denied by the retry budget. An increase means that too many calls fail for retries to help."},
	Shed:                 {"shed", "Incoming calls rejected by load shedding. An increase means that this node is overloaded."},
	Suspicions:           {"suspicions", "Unresponsive members that this node reported to gossip as suspect. An increase means frozen or crashed members."},
	ProvedExits:          {"proved_exits", "Members whose process this node has proved to have exited, so that their state did not wait for a timeout. An increase means crashes."},
	RefutedExits:         {"refuted_exits", "Proved exits of members that were alive after all. An increase means that a proxy has closed their connections while UDP was blocked."},
	MemberTimeouts:       {"member_timeouts", "Members that this node has declared dead by a timeout, without a proof of their exit. An increase means crashes, lost machines or partitions."},
	Ejections:            {"ejections", "Peers temporarily ejected from load balancing as outliers. An increase means unhealthy peers."},
	TableChanges:         {"table_changes", "Changes of the ownership table. An increase follows when members join, leave or fail."},
	MovedPartitions:      {"moved_partitions", "Partitions that changed owner anywhere in the cluster. An increase accompanies table_changes."},
	GainedPartitions:     {"gained_partitions", "Partitions that this node gained. An increase follows when this node starts, or other members leave or fail."},
	LostPartitions:       {"lost_partitions", "Partitions that this node lost to another owner. An increase follows when members join."},
	RebalancedPartitions: {"rebalanced_partitions", "Partitions that this node moved as the planner. A steady increase means that the load keeps shifting."},
	PlacementErrors:      {"placement_errors", "Invalid plans, rollouts, load reports and registers, such as blocked users, and failures to save them. Any increase means a faulty member or disk; the log has the error."},
	HeldCalls:            {"held_calls", "Calls that waited for the state of their partition. An increase accompanies every join and leave."},
	PartitionsSent:       {"partitions_sent", "Partitions that this node handed off to a new owner. An increase follows when members join or this node leaves."},
	PartitionsReceived:   {"partitions_received", "Partitions that their previous owner handed off to this node. An increase follows when members leave or this node starts."},
	HandoffFailures:      {"handoff_failures", "Failed exports and imports of partitions. They are retried while calls wait. Alert on any increase; the log has the error."},
	HandoffInterrupts:    {"handoff_interrupts", "Partitions whose handoff waited for in-flight calls longer than InterruptAfter. An increase means slow handlers."},
	PartitionsOrphaned:   {"partitions_orphaned", "Partitions that this node opened without their state, because their owner was declared dead or has exited. Any increase means lost in-memory state, unless that owner returns."},
	PartitionsMerged:     {"partitions_merged", "Second copies of partitions that this node merged into its own. An increase follows a false death or a network partition."},
	MergeConflicts:       {"merge_conflicts", "Keys that had changed in both copies of a merged partition. Any increase may mean overwritten writes; for entities, the log names the keys."},
	Panics:               {"panics", "Handlers, interceptors and hooks that panicked or called runtime.Goexit; their callers received Internal. Any increase is a bug; the log has the stack."},
	StragglersCanceled:   {"stragglers_canceled", "Calls that went on after their quorum, and were canceled to make room for newer ones. A replica is frozen or cannot keep up."},
	PoisonCalls:          {"poison_calls", "Outgoing calls abandoned because two nodes crashed while serving them, or three for a followed stream. Any increase suggests requests that crash the server; the log names the method and the key."},
	BadBodies:            {"bad_bodies", "Requests that could not be decoded. An increase means mismatched request types or a broken encoder."},
	KeyedUnserved:        {"keyed_unserved", "Keyed calls for a key that this node owns but a method that it does not serve. Either no member serves the service, or its members register different methods."},
	CallersRefused:       {"callers_refused", "Forwarded calls rejected because the sender is not trusted to act for the original caller. Any increase means an unverified member or a spoofed identity."},
	CallsDenied:          {"calls_denied", "Calls rejected because the caller lacks the role that the method requires. An increase means a misconfigured or misused credential; the log names the caller."},
	IdentitiesProven:     {"identities_proven", "Members whose identity was verified by their certificate. An increase follows when members join or restart."},
	IdentitiesRefused:    {"identities_refused", "Failed attempts to verify a member's identity. An increase means wrong or expired certificates, or an unreachable member; the log names the member."},
	IdentitiesLapsed:     {"identities_lapsed", "Verified members whose certificate has since expired or is no longer trusted. Any increase means a certificate to replace; the log names the member."},
}

// Stats holds all counters of one node or client. It is safe for concurrent use.
type Stats struct {
	HotKeys      hotkeys.Set
	proxied      atomic.Pointer[Method] // nil without a proxy
	Methods      Methods
	transactions atomic.Pointer[transactionMetrics]
	backlog      atomic.Pointer[func() *adminrpc.Backlog]      // nil without a store
	shards       atomic.Pointer[func(*adminrpc.ActivityReply)] // nil without package shard
	hasUsers     atomic.Bool
	counts       [counterCount]atomic.Uint64
}

func New() *Stats {
	s := new(Stats)
	s.Methods.all.Store(otherMethods, newMethod(otherMethods))
	return s
}

func (s *Stats) Add(c Counter) { s.counts[c].Add(1) }

func (s *Stats) AddN(c Counter, n uint64) { s.counts[c].Add(n) }

func (s *Stats) Values() map[string]uint64 {
	all := make(map[string]uint64)
	for c := range counterCount {
		all[counters[c].name] = s.counts[c].Load()
	}
	return all
}

func Help() map[string]string {
	all := make(map[string]string)
	for _, c := range counters {
		all[c.name] = c.help
	}
	return all
}
