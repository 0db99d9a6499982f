// Package metrics counts and times what a node does, cheaply enough for every call, and hands the
// results to Prometheus's client library when somebody asks for them.
//
//	var calls metrics.Counter
//	var latency metrics.Histogram
//	calls.Add(1)
//	latency.Observe(time.Since(start))
//
//	registry.MustRegister(metrics.Collect(func(s *metrics.Sink) {
//		s.Family("meshnode_calls_total", "Calls made.", "method")
//		s.Counter(calls.Load(), "greeter.Hello")
//	}))
//
// The counters of the client library would look up labels in a map on each use. Here the owner of
// the counters resolves the labels: each method and each peer has its own struct of counters.
//
// # Concurrency
//
// Counters and histograms are safe for concurrent use and take no locks. A Sink must be used by one
// goroutine. The package has no clock and starts no goroutines.
package metrics
