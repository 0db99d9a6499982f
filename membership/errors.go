package membership

import (
	"github.com/meshnode/meshnode/membership/gossip"
	"github.com/meshnode/meshnode/membership/member"
)

// The errors of Join, ParseKey and a node's Start wrap these. Compare them with errors.Is.
var (
	// ErrConfig means that the configuration is invalid.
	ErrConfig = member.ErrConfig
	// ErrNameTaken means that another live process in the cluster has this member's name.
	ErrNameTaken = member.ErrNameTaken
	// ErrClusterMismatch means that a peer belongs to another cluster.
	ErrClusterMismatch = member.ErrClusterMismatch
	// ErrGossipKeyMismatch means that a peer has another gossip key, or that only one side has one.
	ErrGossipKeyMismatch = member.ErrGossipKeyMismatch
	// ErrParamsMismatch means that a peer has other table parameters.
	ErrParamsMismatch = member.ErrParamsMismatch
	// ErrProtocolMismatch means that a peer has another protocol version.
	ErrProtocolMismatch = member.ErrProtocolMismatch
	// ErrUnreachable means that this member and its seed, or too many other members, cannot reach
	// each other at their advertised addresses. Joining is retried.
	ErrUnreachable = member.ErrUnreachable
	// ErrKey means that a text is not a gossip key.
	ErrKey = member.ErrKey
	// ErrLeft means that a method was called after Leave.
	ErrLeft = gossip.ErrLeft
	// ErrNotRunning means that a method was called after Stop.
	ErrNotRunning = gossip.ErrNotRunning
)
