// Package transport has what a program sets of a node's connections: the network that they use, the
// certificates that protect them, and limits on the memory and time that peers can use. Its errors
// say why a connection was refused or has ended; errors.Is finds them in the errors of package
// node.
//
// A node with certificates, which are files that may be replaced while it runs. The certificate
// bears the node's name, and key is one that all members share (membership.GenerateKey):
//
//	security, err := transport.NewTLS(transport.TLSConfig{
//		Load: transport.CredentialFiles("node.crt", "node.key", "ca.crt"),
//	})
//	n, err := node.New(node.Config{Seeds: seeds, TLS: security, Gossip: node.Gossip{Key: key}})
//
// The connections themselves are internal. docs/protocol.md describes their bytes.
package transport
