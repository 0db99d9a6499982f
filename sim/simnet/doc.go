// Package simnet is an in-memory network for simulations: hosts, links between them, datagrams and
// streams, with the faults of real networks. A [Stack] is one process's view of the network. It
// implements transport.Network, so everything above it is production code.
//
//	net := simnet.New(simnet.Config{Seed: 1, Link: simnet.Link{Latency: simnet.Constant(time.Millisecond)}})
//	a := net.Host("a", netip.MustParseAddr("10.0.0.1")).Boot()
//	b := net.Host("b", netip.MustParseAddr("10.0.0.2")).Boot()
//	ln, _ := b.Listen(ctx, "10.0.0.2:7101")
//	conn, _ := a.Dial(ctx, "10.0.0.2:7101")
//
// # Time
//
// The network uses package time. In a testing/synctest bubble, or under a virtual clock, a second
// of latency costs nothing. There is no delivery goroutine: data in flight sits in the receiver's
// queue with its due time, and the receiver waits for that time. Every wait uses sync.Cond, which a
// bubble recognizes, and no mutex is held across it.
//
// # Randomness
//
// Whether a packet is lost, duplicated or delayed is a hash of the seed, the link and the packet's
// number on that link. It never comes from a shared random source, so the outcome does not
// depend on the order in which goroutines run.
//
// # Streams
//
// A stream behaves as TCP does over the same links. Nothing is lost or reordered, but a lost
// segment arrives one retransmission later. Behind a cut nothing arrives until the first
// retransmission after the cut has healed. Retransmissions start 200 ms after the first try, and
// the interval doubles each time, up to a minute. A reset discards data that has not been read yet,
// as TCP allows.
//
// A killed host closes its streams, and resets those with unread data. A powered-off host sends nothing; its peers learn of the loss
// only when it is back at the same address. A reset that is lost in a cut is not sent again. The
// other end learns of it when it next sends something itself.
//
// # Process exit
//
// A Stack belongs to one process. When that process exits, data in flight to it is refused
// (streams) or lost (packets), while data it has already sent still arrives. Its pending calls fail
// with net.ErrClosed. Errors are those of package net: a *net.OpError around net.ErrClosed, a
// deadline error, or the system's error number.
//
// # Limits
//
// Acknowledgements are not simulated, so a cut in the other direction does not block a stream's
// sender, and the sender never gives up. A paused host stops at its next use of the network, not
// between two instructions. Timers that touch no socket keep running, and Close and deadlines have
// no effect. If several goroutines send on one link at the same instant, the order of their packets
// depends on the scheduler.
//
// This package is unstable: it serves package sim and this module's tests, and any minor version
// may change it.
package simnet
