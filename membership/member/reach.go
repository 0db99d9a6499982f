package member

import (
	"fmt"
	"net/netip"
	"time"
)

// Identity identifies a process: one run of a named node.
type Identity struct {
	Name string
	Boot uint64
}

// ReachRequest asks a member to test whether it can reach the requester. A node sends it before its
// first state exchange with the member.
type ReachRequest struct {
	Name string
	Boot uint64
	Addr netip.AddrPort // the requester's advertised address
	// Yours is the receiver's advertised address if the requester could not reach it there, and the
	// zero value otherwise.
	Yours netip.AddrPort
	// Wait is the hold-down for the receiver: how long it should own no keys because it is
	// flapping. It is never negative.
	Wait time.Duration
	// Probe, if set, limits the test to one TCP connection and names its target: the requester
	// (Name, at Addr) or a live member.
	Probe string
	// To is the name that the receiver must have. It is not sent.
	To string
}

// Reachability is the result of a member's attempt to reach a process at its advertised address.
type Reachability uint8

// The results, as sent on the wire. Treat an unknown value as a rejection.
const (
	ReachOK           Reachability = iota // reached by TCP and UDP
	ReachTCPOnly                          // reached by TCP; no answer by UDP
	ReachNoAnswer                         // no process of this cluster answers there
	ReachWrongProcess                     // another process answers there
	ReachLoopback                         // not tried: the address is loopback, but the tester's is not
	ReachBusy                             // not tried: too many attempts in progress, or failed recently
)

func (r Reachability) String() string {
	switch r {
	case ReachOK:
		return "reached by TCP and UDP"
	case ReachTCPOnly:
		return "reached by TCP, but no answer by UDP"
	case ReachNoAnswer:
		return "tried TCP: no node of this cluster answers there"
	case ReachWrongProcess:
		return "tried TCP: another process answers there"
	case ReachLoopback:
		return "not tried: it is a loopback address, but this member's is not"
	case ReachBusy:
		return "not tried: too many reachability tests"
	}
	return fmt.Sprintf("reached(%d)", uint8(r))
}

// ReachReply is the reply to a ReachRequest. It deliberately contains no error details, so that it
// is useless for scanning other hosts.
type ReachReply struct {
	Reached Reachability
	// Wait is the hold-down for the requester: how long it should own no keys because it is
	// flapping. It is never negative.
	Wait time.Duration
}
