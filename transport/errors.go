package transport

import "github.com/meshnode/meshnode/internal/transport/connerr"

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
	// ErrCertificate means that a certificate was rejected. The next two errors wrap it.
	ErrCertificate = connerr.ErrCertificate
	// ErrUnknownCA means that no trusted CA has signed the certificate.
	ErrUnknownCA = connerr.ErrUnknownCA
	// ErrCertificateExpired means that the certificate has expired, or is not valid yet.
	ErrCertificateExpired = connerr.ErrCertificateExpired
	// ErrTooManyConns means that a node at MaxConns rejected or evicted the connection.
	ErrTooManyConns = connerr.ErrTooManyConns
	// ErrHandshakeTimeout means that a dial or a handshake timed out.
	ErrHandshakeTimeout = connerr.ErrHandshakeTimeout
	// ErrShutdown means that a node is stopping or a connection is draining. Accepted calls go on.
	ErrShutdown = connerr.ErrShutdown
)
