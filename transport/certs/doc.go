// Package certs creates certificates for development clusters and defines how a certificate names a
// node. It uses only the standard library.
//
//	ca, err := certs.NewAuthority(certs.AuthorityOptions{})
//	err = ca.Pair().WriteFiles("certs/ca.crt", "certs/ca.key", false)
//	pair, err := ca.IssueNode("node-1", certs.DefaultValid)
//	err = pair.WriteFiles("certs/node-1.crt", "certs/node-1.key", false)
//
// A production cluster uses its own CA. A node's certificate must contain the node's name (see
// Names) and allow both serverAuth and clientAuth as extended key usages. A client's certificate
// needs only clientAuth, and no node name.
//
// # Concurrency
//
// An Authority is immutable and safe for concurrent use.
//
// # Failures
//
// Errors name the file concerned. [ErrExists] means that a file would have been overwritten; nothing
// was written in that case.
package certs
