package discovery

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/meshnode/meshnode/membership/member"
	"github.com/meshnode/meshnode/transport"
)

var (
	// ErrForeignCluster means that the process at an address other than a seed's failed
	// checkSameCluster. It may belong to another cluster with the same name.
	ErrForeignCluster = errors.New("membership: process may belong to another cluster")
	// errNotAccepted means that a peer answered but did not add this node, or was skipped because
	// it is still joining; see deferJoin. A retry may succeed.
	errNotAccepted = errors.New("membership: seed did not accept this node")
	// errLoopsBack means that a seed address led to this node although it is not one of its own. It
	// is a virtual IP or a NAT address, and other nodes may be behind it.
	errLoopsBack = errors.New("membership: the address loops back to this node, but may be a load balancer that also leads to other nodes")
	// errReachBusy means that a member declined a reachability test because of its rate limits. A
	// retry may succeed.
	errReachBusy = errors.New("membership: member is busy with other reachability tests")
	// errSelf means that a seed is this process.
	errSelf = errors.New("membership: seed is this node")
	// errAlone means that a round had no one to contact: there are no seeds, or all of their
	// addresses are this node's own.
	errAlone = errors.New("membership: no other node to contact")
	// errNoSeeds means that JoinConfig.FindSeeds has failed.
	errNoSeeds = errors.New("membership: found no seeds")
	// errIsolated is the ErrUnreachable of a node that reaches its seed but too few other members.
	errIsolated = fmt.Errorf("%w", member.ErrUnreachable)
	// errDuplicate rejects a merge of two member lists that have the same name at different
	// addresses.
	errDuplicate = errors.New("membership: name is in use at another address")
)

// seedError is the reason why joining through one seed, known peer or hint failed.
type seedError struct {
	seed  string // the name of the target
	known bool   // it is one of JoinConfig.KnownPeers, not a seed
	err   error

	hint     netip.AddrPort // the address if the target was a hint, otherwise zero
	rejected bool           // the process passed inspection, but the join failed
}

// inCluster reports whether the error shows that the target is a process of this cluster.
func (e *seedError) inCluster() bool {
	// A hint comes from a gossip packet with this cluster's name and key, so its sender is a member, whatever its CA.
	return e.rejected || isAny(e.err, member.ErrNameTaken, member.ErrNameNotReleased, member.ErrParamsMismatch, member.ErrProtocolMismatch) ||
		e.hint.IsValid() && errors.Is(e.err, transport.ErrUnknownCA)
}

func (e *seedError) Error() string {
	kind := "seed"
	switch {
	case e.hint.IsValid():
		kind = "member at"
	case e.known:
		kind = "known peer"
	}
	return fmt.Sprintf("%s %s: %v", kind, e.seed, e.err)
}

func (e *seedError) Unwrap() error { return e.err }

// seedErrors are the errors of all seeds and known peers in one failed round. It is never empty.
type seedErrors []*seedError

const shownErrors = 8

// Error implements error. It lists the first few errors in one line.
func (e seedErrors) Error() string {
	shown := e[:min(len(e), shownErrors)]
	parts := make([]string, len(shown))
	for i, se := range shown {
		parts[i] = se.Error()
	}
	if more := len(e) - len(shown); more > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(parts, "; ")
}

func (e seedErrors) Unwrap() []error {
	errs := make([]error, len(e))
	for i, se := range e {
		errs[i] = se
	}
	return errs
}

// permanent reports whether every seed failed with a permanent error. Known peers count only if
// there are no seeds, because their addresses may have been reassigned.
func (e seedErrors) permanent() bool {
	seeds := slices.ContainsFunc(e, func(se *seedError) bool { return !se.known })
	for _, se := range e {
		if seeds == !se.known && !permanent(se.err) {
			return false
		}
	}
	return len(e) > 0
}

// permanent reports whether err is a rejection that retrying will not fix.
func permanent(err error) bool {
	return isAny(err, member.ErrClusterMismatch, member.ErrGossipKeyMismatch, member.ErrParamsMismatch,
		member.ErrProtocolMismatch, member.ErrLoopback, member.ErrNameTaken, transport.ErrSecret)
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// unanswered reports whether err means that no process could be reached, rather than that one
// refused.
func unanswered(err error) bool {
	var op *net.OpError
	var name *net.DNSError
	return errors.As(err, &op) && op.Op == "dial" || errors.As(err, &name) ||
		isAny(err, context.DeadlineExceeded, errLoopsBack, errNoSeeds)
}

// allUnanswered reports whether a round that failed with err has reached no process but this one.
func allUnanswered(err error) bool {
	if seeds, ok := errors.AsType[seedErrors](err); ok {
		return !slices.ContainsFunc(seeds, func(se *seedError) bool { return !unanswered(se.err) })
	}
	return errors.Is(err, errAlone)
}
