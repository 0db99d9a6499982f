// Command bench runs the same echo service over meshnode and other RPC libraries, in one process
// over loopback. It prints calls/s, latency, CPU and allocations side by side:
//
//	go -C bench run . --quick
//
// A peer is a client and server of one library, with one connection between them. A cell is a body
// size and a number of callers. Each cell starts a fresh peer, so that no peer pays for another's
// goroutines or heap. Each round measures all cells, and rotates the order of the peers. The
// command prints medians over the rounds. Because machine speed drifts, it computes the ratio to
// the baseline within each round, before taking the median.
//
// The baseline, a peer named "limit", does the minimum work of a multiplexed echo; see limit.go.
// Each peer's type documents its configuration, as does docs/benchmarks.md.
//
// To add a peer, write its constructor in a file of its own and add it to the table in peers.go.
// Add a stream peer to the table in streams.go.
//
// A failed, lost, truncated or mismatched reply fails its measurement. The command omits that
// result, reports the failure at the end and exits with status 1.
package main
