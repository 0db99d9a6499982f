package membership

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Errors of this package. They are wrapped with details, so compare them with errors.Is.
var (
	// ErrConfig means that New cannot use a Config.
	ErrConfig = errors.New("membership: bad configuration")
	// ErrNameTaken means that another live process of the cluster has this node's name. It comes as
	// a *NameTakenError. A node that gets it must Stop without Leave, as its leave message would
	// name the other process.
	ErrNameTaken = errors.New("membership: node name is taken")
	// ErrNameListed means that the cluster still lists a former process of this node's name at
	// another address, where that process does not answer. The error goes away once the cluster
	// notices that the former process is gone.
	ErrNameListed = errors.New("membership: former process of this name is still listed")
	// ErrClusterMismatch means that a peer belongs to another cluster.
	ErrClusterMismatch = errors.New("membership: peer belongs to another cluster")
	// ErrStranger means that a process answers where this node remembers a member, but that this
	// node knows neither it nor any member of its cluster. It may be of another cluster of the same
	// name.
	ErrStranger = errors.New("membership: process may be of another cluster")
	// ErrGossipKeyMismatch means that a peer has another gossip key, or that only one side has one.
	ErrGossipKeyMismatch = errors.New("membership: gossip keys differ")
	// ErrParamsMismatch means that a peer has other table parameters.
	ErrParamsMismatch = errors.New("membership: table parameters differ")
	// ErrProtocolMismatch means that a peer has another protocol version.
	ErrProtocolMismatch = errors.New("membership: protocol version is not supported")
	// ErrBadMeta means that metadata cannot be decoded or holds a value out of range.
	ErrBadMeta = errors.New("membership: bad metadata")
	// ErrMetaTooLarge means that metadata takes more than 512 bytes.
	ErrMetaTooLarge = errors.New("membership: metadata too large")
	// ErrBadState means that a peer's membership state cannot be read.
	ErrBadState = errors.New("membership: bad state exchange")
	// ErrNotAccepted means that a seed answered but did not take this node in. The seed's log says
	// why. Another try may succeed.
	ErrNotAccepted = errors.New("membership: seed did not take this node in")
	// ErrUnreachable means that this node and a member cannot reach each other at the address that
	// one of them advertises. It lasts until the network lets them.
	ErrUnreachable = errors.New("membership: the advertised address cannot be reached")
	// ErrLedBack means that the address of a seed leads back to this node although it is not one of
	// its own. It is a virtual address, or the result of address translation. Others may be behind
	// it.
	ErrLedBack = errors.New("membership: the address leads back to this node and is none of its own; others may be behind it")
	// ErrLoopback means that only one of this node and the member that it wants to join advertises
	// a loopback address.
	ErrLoopback = errors.New("membership: the advertised address is a loopback address")
	// ErrReachBusy means that a member has no time to test whether it can reach this node. Another
	// try may succeed.
	ErrReachBusy = errors.New("membership: member is busy reaching others")
	// ErrNotRunning means that a method was called before Start or after Stop.
	ErrNotRunning = errors.New("membership: not running")
	// ErrLeft means that a method was called that makes no sense after Leave.
	ErrLeft = errors.New("membership: node has left the cluster")
	// ErrLeaveUnconfirmed means that the leave message may not have gone out. Others may then find
	// this node dead rather than left.
	ErrLeaveUnconfirmed = errors.New("membership: leave message may not have gone out")
	// ErrKey means that a text is not a gossip key.
	ErrKey = errors.New("membership: bad gossip key")
	// ErrSeed means that a text is not a seed address.
	ErrSeed = errors.New("membership: bad seed")
	// ErrProfile means that a text does not name a profile.
	ErrProfile = errors.New("membership: unknown profile")
)

// Errors for use within this package.
var (
	// errSelf means that a seed is this process.
	errSelf = errors.New("membership: seed is this node")
	// errAlone means that a round has found only this node, and that no other node can be there:
	// there are no seeds, or all their addresses are this node's own.
	errAlone = errors.New("membership: there is nobody but this node")
	// errCutOff is the ErrUnreachable of a node that reaches its seed but too few other members.
	errCutOff = fmt.Errorf("%w", ErrUnreachable)
	// errDuplicate refuses a merge of two views that have one name at two addresses.
	errDuplicate = errors.New("membership: name is in use at another address")
	// errTombstone refuses a process that has left for good but is reported as live.
	errTombstone = errors.New("membership: it has left for good")
	// errDisbelieved is for the planted fault that makes a node ignore refutations.
	errDisbelieved = errors.New("membership: not believed (a planted fault)")
)

// NameTakenError is an ErrNameTaken that identifies the process that has the name.
type NameTakenError struct {
	Name string         // the contested name
	Addr netip.AddrPort // where the other process answers
	Boot uint64         // of the other process; see BootTime
}

// Error implements error.
func (e *NameTakenError) Error() string {
	return fmt.Sprintf("%v: %q is a live node at %v, started %s", ErrNameTaken, e.Name, e.Addr,
		BootTime(e.Boot).UTC().Format("2006-01-02T15:04:05Z"))
}

// Is makes errors.Is(err, ErrNameTaken) true.
func (e *NameTakenError) Is(target error) bool { return target == ErrNameTaken }

// seedError is why this node could not join by one seed.
type seedError struct {
	seed  string // as configured, or name and address of a known or former member
	known bool   // it is one of JoinConfig.KnownPeers, not a seed
	err   error

	hint     netip.AddrPort // the address, if it comes from candidates; else the zero value
	rejected bool           // a process of this cluster answered but did not take this node in
}

// inCluster reports whether a process of this cluster refused this node.
func (e *seedError) inCluster() bool {
	for _, known := range [...]error{ErrNameTaken, ErrNameListed, ErrParamsMismatch, ErrProtocolMismatch} {
		if errors.Is(e.err, known) {
			return true
		}
	}
	return e.rejected
}

// Error implements error.
func (e *seedError) Error() string {
	what := "seed"
	switch {
	case e.hint.IsValid():
		what = "member at"
	case e.known:
		what = "known peer"
	}
	return fmt.Sprintf("%s %s: %v", what, e.seed, e.err)
}

// Unwrap returns the reason.
func (e *seedError) Unwrap() error { return e.err }

// seedErrors are the errors of all seeds and known peers in one failed round. It is never empty.
type seedErrors []*seedError

// shownErrors is how many errors the text of seedErrors lists.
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

// Unwrap returns the single errors.
func (e seedErrors) Unwrap() []error {
	errs := make([]error, len(e))
	for i, se := range e {
		errs[i] = se
	}
	return errs
}

// permanent reports whether every seed refused for a reason that another try will not change. Known
// peers count only if there are no seeds, as their addresses may belong to other processes by now.
func (e seedErrors) permanent() bool {
	seeds := slices.ContainsFunc(e, func(se *seedError) bool { return !se.known })
	for _, se := range e {
		if seeds == !se.known && !permanent(se.err) {
			return false
		}
	}
	return len(e) > 0
}

// permanent reports whether err is a refusal that another try will not change.
func permanent(err error) bool {
	for _, known := range [...]error{ErrClusterMismatch, ErrGossipKeyMismatch, ErrParamsMismatch, ErrProtocolMismatch, ErrLoopback} {
		if errors.Is(err, known) {
			return true
		}
	}
	return errors.Is(err, ErrNameTaken)
}
