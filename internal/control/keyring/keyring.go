// Package keyring rotates the gossip key of a running cluster. A member encrypts with its primary
// key, and decrypts with either of its keys. A rotation has three steps: add a key, use it as the
// primary, and remove the previous one.
//
// Invariant: every member has the primary key of every other. Each step therefore runs in two phases.
// First, all members promise a ballot and report their keys. If Check passes, they then apply the step,
// unless they have promised a higher ballot since. So the invariant holds if a step reaches only some
// members, and if two steps overlap.
package keyring

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/rpc"
)

type Op string

// The operations. The last three are the steps of a rotation, and are idempotent.
const (
	List    Op = "list"
	Prepare Op = "prepare"
	Add     Op = "add"
	Use     Op = "use"
	Remove  Op = "remove"
)

// MaxKeys is the maximum number of keys per member. With more, memberlist's RemoveKey would race with
// its decryption of packets.
const MaxKeys = 2

// Method applies a request to one member.
var Method = rpc.NewMethod[Request, Report]("mesh.Keyring", rpc.Strict(), rpc.Requires(rpc.RoleAdmin))

// Request is one phase of a step.
type Request struct {
	Op     Op     `json:"op"`
	Ballot uint64 `json:"ballot"`
	ID     string `json:"id"`            // of the key
	Key    []byte `json:"key,omitempty"` // only for Add
}

// Report describes a member after a request. It reveals no key.
type Report struct {
	Node       string   `json:"node"`
	Keys       []string `json:"keys"`       // ids, the primary first
	Persistent bool     `json:"persistent"` // the keys survive a restart
	Ballot     uint64   `json:"ballot"`     // the highest that it has promised
	Members    []string `json:"members"`    // the live and the dead members that it knows
}

// ID returns the id of a key: 16 hex digits that do not reveal it.
func ID(key []byte) string { return fmt.Sprintf("%016x", member.KeyID(key)) }

// State is one member's keyring. It is immutable.
type State struct {
	Keys   [][]byte // the primary first; empty if gossip is not encrypted
	Ballot uint64
}

func (s State) IDs() (ids []string) {
	for _, key := range s.Keys {
		ids = append(ids, ID(key))
	}
	return ids
}

// Step returns the state after a request. It is pure.
func (s State) Step(req *Request) (State, error) {
	switch {
	case len(s.Keys) == 0:
		return s, rpc.Errorf(rpc.FailedPrecondition, "gossip is not encrypted; start all nodes with --gossip-key")
	case req.Op == List:
		return s, nil
	case req.Op == Prepare && req.Ballot > s.Ballot:
		return State{s.Keys, req.Ballot}, nil
	case req.Op == Prepare || req.Ballot != s.Ballot || req.Ballot == 0:
		return s, rpc.Errorf(rpc.Aborted, "another key operation has started, or the node has restarted")
	}
	if reason := rejectReason(req, s.IDs()); reason != "" {
		return s, rpc.Errorf(rpc.FailedPrecondition, "%s", reason)
	}
	switch at := slices.Index(s.IDs(), req.ID); {
	case req.Op == Add && at < 0:
		s.Keys = [][]byte{s.Keys[0], req.Key}
	case req.Op == Use && at == 1:
		s.Keys = [][]byte{s.Keys[1], s.Keys[0]}
	case req.Op == Remove && at == 1:
		s.Keys = s.Keys[:1]
	}
	return s, nil
}

// rejectReason returns why a member with the given key ids forbids a step, or "".
func rejectReason(req *Request, ids []string) string {
	switch at := slices.Index(ids, req.ID); {
	case req.Op != Add && req.Op != Use && req.Op != Remove:
		return "unknown operation"
	case req.Op == Add && (ID(req.Key) != req.ID || !slices.Contains([]int{16, 24, 32}, len(req.Key))):
		return "invalid key"
	case req.Op == Add && at < 0 && len(ids) == MaxKeys:
		return fmt.Sprintf("the keyring is full; first run 'meshnode keys remove %s'", ids[1])
	case req.Op == Use && at < 0:
		return "the key is missing; first run 'meshnode keys add'"
	case req.Op == Remove && at == 0:
		return "the key is the primary; first run 'meshnode keys use' with the other one"
	}
	return ""
}

// Check returns FailedPrecondition unless the reports cover every member that any of them knows, and
// all allow the step. A dead member counts, because it may only be partitioned. Check is pure.
func Check(step *Request, reports []Report) error {
	if missing := Missing(reports); len(missing) > 0 {
		return rpc.Errorf(rpc.FailedPrecondition, "%s would miss the step; wait until all members are alive, or run 'meshnode evict' for those that are gone", strings.Join(missing, ", "))
	}
	for _, r := range reports {
		if reason := rejectReason(step, r.Keys); reason != "" {
			return rpc.Errorf(rpc.FailedPrecondition, "on %s, %s", r.Node, reason)
		}
	}
	return nil
}

// Missing returns the members that are listed in some report but have not sent a report.
func Missing(reports []Report) []string {
	missing := map[string]bool{}
	for _, r := range reports {
		for _, name := range r.Members {
			missing[name] = true
		}
	}
	for _, r := range reports {
		delete(missing, r.Node)
	}
	return slices.Sorted(maps.Keys(missing))
}
