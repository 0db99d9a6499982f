package transport

import (
	"github.com/meshnode/meshnode/transport/internal/connerr"
	"github.com/meshnode/meshnode/transport/mux"
)

// Errors for which a connection is rejected or closed. errors.Is matches them in the errors of
// package node, and usually on both sides, because the rejecting side tries to send its reason.
var (
	// ErrCluster means that the other node belongs to another cluster.
	ErrCluster = connerr.ErrCluster
	// ErrGossipKey means that the two nodes have different gossip keys, or that one of them has
	// none.
	ErrGossipKey = connerr.ErrGossipKey
	// ErrVersion means that the other node speaks another version of the protocol.
	ErrVersion = connerr.ErrVersion
	// ErrWrongPeer means that the node at this address does not have the expected name.
	ErrWrongPeer = connerr.ErrWrongPeer
	// ErrTLSRequired means that the other node accepts only TLS.
	ErrTLSRequired = connerr.ErrTLSRequired
	// ErrNoTLS means that the other node is not configured for TLS.
	ErrNoTLS = connerr.ErrNoTLS
	// ErrTLS means that a TLS handshake failed. All certificate errors wrap it.
	ErrTLS = connerr.ErrTLS
	// ErrCertificate means that a certificate was rejected. The next four errors wrap it.
	ErrCertificate = connerr.ErrCertificate
	// ErrUnknownCA means that no trusted CA has signed the certificate.
	ErrUnknownCA = connerr.ErrUnknownCA
	// ErrSecret means that this process has a secret, and the other has a different one, or certificates. It wraps ErrUnknownCA.
	ErrSecret = connerr.ErrSecret
	// ErrCertificateExpired means that the certificate has expired, or is not valid yet.
	ErrCertificateExpired = connerr.ErrCertificateExpired
	// ErrCertificateName means that the certificate is not that of the expected node.
	ErrCertificateName = connerr.ErrCertificateName
	// ErrIdle means that the connection carried no call for IdleTimeout.
	ErrIdle = connerr.ErrIdle
	// ErrTooManyConns means that a node at MaxConns rejected or evicted the connection.
	ErrTooManyConns = connerr.ErrTooManyConns
	// ErrHandshakeTimeout means that a dial or a handshake timed out.
	ErrHandshakeTimeout = connerr.ErrHandshakeTimeout
	// ErrShutdown means that a node is stopping or a connection is draining. Accepted calls go on.
	ErrShutdown = connerr.ErrShutdown
)

// Errors of calls and streams.
var (
	// ErrClosed means that the connection, peer or endpoint is closed.
	ErrClosed = mux.ErrClosed
	// ErrStopped means that Drain or Retire gave up waiting for a call or stream to complete.
	ErrStopped = mux.ErrStopped
	// ErrBackoff means that the last dial failed and its backoff has not elapsed.
	ErrBackoff = mux.ErrBackoff
	// ErrWriteQueueFull means that the peer reads more slowly than this side writes.
	ErrWriteQueueFull = mux.ErrWriteQueueFull
	// ErrTooManyCalls means that the connection has reached the MaxCalls of one of the sides.
	ErrTooManyCalls = mux.ErrTooManyCalls
	// ErrTooManyServed means that the peer has reached MaxServed.
	ErrTooManyServed = mux.ErrTooManyServed
	// ErrTooManyBytes means that the peer has reached MaxIncomplete, or this connection's share.
	ErrTooManyBytes = mux.ErrTooManyBytes
	// ErrBodyTooLarge means that a request, reply or message exceeds the limit of one of the sides.
	ErrBodyTooLarge = mux.ErrBodyTooLarge
	// ErrStreamEnded means that the stream has completed or was closed.
	ErrStreamEnded = mux.ErrStreamEnded
	// ErrSendClosed means that Send was called after CloseSend.
	ErrSendClosed = mux.ErrSendClosed
	// ErrStalled means that the other side accepted no data for StallTimeout.
	ErrStalled = mux.ErrStalled
	// ErrUnresponsive means that the peer did not answer a liveness probe.
	ErrUnresponsive = mux.ErrUnresponsive
	// ErrKeepalive means that the peer did not answer a ping within KeepaliveTimeout.
	ErrKeepalive = mux.ErrKeepalive
)

// CallError says why a call got no reply. [IsUnsent] tells you whether a retry is safe. Fields:
//
//	Unsent bool  // the peer cannot have executed the call
//	Err    error // the cause, which Unwrap returns
type CallError = mux.CallError

// IsUnsent reports whether err means that the peer cannot have executed the call. Sending the call
// again, even elsewhere, is then safe for every method.
func IsUnsent(err error) bool { return mux.IsUnsent(err) }
