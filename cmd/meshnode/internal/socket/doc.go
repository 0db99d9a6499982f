// Package socket asks the kernel what has arrived on a connection, without reading it.
//
// A connection that waits in a pool may have been closed by the other side. A request that is
// written to it fails, and nobody can tell afterwards whether it was executed. Look tells before.
package socket

// Sight is what can be read from a connection.
type Sight uint8

// What Look returns.
const (
	Quiet   Sight = iota // nothing yet
	HasData              // some bytes
	Gone                 // one side has closed it
)
