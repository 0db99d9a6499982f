// Package metrics provides counters and histograms that are cheap enough to update on every call,
// and a Registry that collects them for a scrape.
//
//	var calls metrics.Counter
//	calls.Add(1)
//
//	registry.Add(func(s *metrics.Sink) {
//		s.Family("meshnode_calls_total", "Calls made.", "method")
//		s.Counter(calls.Load(), "greeter.Hello")
//	})
//
// Counters and histograms have no labels, so an update needs neither a map lookup nor a lock. Their
// owner keeps one per method or peer, and supplies the labels during a scrape.
//
// The package writes the Prometheus text format itself, so that a node does not depend on the
// Prometheus client library. Package prom is the adapter to that library.
package metrics
