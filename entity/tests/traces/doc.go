// Package traces checks exported traces with the OpenTelemetry Collector's receiver; run it with
// `.ci/run traces`. It is a separate module, because the collector has many dependencies.
package traces
