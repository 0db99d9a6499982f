// Package wire encodes and parses the frames that two nodes exchange. It also validates msgpack
// bodies and parses the messages of MessagePack-RPC. It has no sockets, no goroutines and no clock.
//
// A frame has three parts: a 4-byte big-endian length of all that follows, a header that is a
// msgpack array, and a body that extends to the end of the frame:
//
//	[0,id,method,meta] call      [1,id,code,meta] reply   [2,method,meta] notify
//	[3,id,method,meta] open      [4,id] data              [5,id] half-close
//	[6,id,code] cancel           [7,id,credit] window     [8,n]/[9,n] ping/pong
//	[10,lastID,code] goaway      [11,version,{…}] hello   [12,length]/[13,clock] renew/grant
//
// This package does not interpret the body. A header does not say where the body ends, because the
// frame does. Parse allocates only the list of the user's metadata. The strings in a Header alias
// the frame.
//
// All functions are pure and safe for concurrent use. Every parser accepts untrusted input. It
// returns one of the package's errors, never panics, and allocates no more than in proportion to
// the length of the input.
//
// This package is unstable: it serves package transport and the layers above it, and any minor
// version may change it.
package wire
