package membership

import (
	"errors"
)

// A node that cannot start or join, and ParseKey, wrap these errors. Compare them with errors.Is.
var (
	// ErrConfig means that the configuration is invalid.
	ErrConfig = errors.New("membership: bad configuration")
	// ErrNameTaken means that another live process in the cluster has this node's name.
	ErrNameTaken = errors.New("membership: node name is taken")
	// ErrClusterMismatch means that a peer belongs to another cluster.
	ErrClusterMismatch = errors.New("membership: peer belongs to another cluster")
	// ErrGossipKeyMismatch means that a peer has another gossip key, or that only one side has one.
	ErrGossipKeyMismatch = errors.New("membership: gossip keys differ")
	// ErrParamsMismatch means that a peer has other table parameters.
	ErrParamsMismatch = errors.New("membership: table parameters differ")
	// ErrProtocolMismatch means that a peer has another protocol version.
	ErrProtocolMismatch = errors.New("membership: protocol version is not supported")
	// ErrUnreachable means that this node and its seed, or too many other members, cannot reach
	// each other at their advertised addresses. Joining is retried.
	ErrUnreachable = errors.New("membership: the advertised address cannot be reached")
	// ErrKey means that a text is not a gossip key.
	ErrKey = errors.New("membership: bad gossip key")
)
