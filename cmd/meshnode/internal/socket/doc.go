// Package socket checks the state of a connection without consuming its data.
//
// The peer may have closed an idle pooled connection. A request written to it fails with an unknown
// outcome. On Unix, Peek detects a close that has arrived before the request is written.
package socket

// State is the read-side state of a connection.
type State uint8

// The results of Peek.
const (
	Idle    State = iota // open, with nothing to read
	HasData              // open, with unread bytes
	Closed               // closed by either side
)
