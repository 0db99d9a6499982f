// Package caller makes the outbound calls of a node or client. For each call it picks the
// destination, sends attempts, follows redirects, fails over, hedges and retries.
//
// # The path of a keyed call
//
// Hello.Call(ctx, a, req, rpc.Key(k)), where node b owns k:
//
//  1. On a, rpc/method.go builds an rpc.Call. caller.go and clientcall.go run the interceptors, set the deadline, and
//     encode the request once.
//  2. keyed.go maps the key to its owner in the current view. For a local key it calls Server.ServeLocal.
//  3. attempt.go appends the frame to the write buffer of the partition's connection (transport/mux/call.go), and waits.
//  4. On b, transport/mux/read.go parses the frame. serve.go there checks the limits, and queues the call for the worker pool.
//  5. server/serve.go checks the caller's role, the access policy, ownership, the partition gate and the concurrency
//     limit.
//  6. server/inbound.go decodes the request, runs the interceptors and the handler, and writes the reply, which the
//     caller's goroutine decodes.
//
// After a failed attempt, route.next in route.go decides what follows. It is a pure function, tested by the transcripts in
// testdata.
//
// A fallback owner probes the owner before it takes over (routing/probe.go). If the owner answers, the fallback
// owner sends the call back (server/takeover.go), and the caller connects to the owner through a relay
// (transport/mux/relay.go). No retry is sent while the abandoned attempt could still start
// (transport/mux/lease.go).
//
// The timeouts of pings, dials and probes follow each peer's measured round trip
// (transport/mux/roundtrip.go). Other short timeouts between nodes add the round trip with outbound.PlusLatency.
package caller
