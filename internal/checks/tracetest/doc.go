// Package tracetest checks the traces of a mesh at the receiver of the OpenTelemetry Collector. It
// is a module of its own, because the collector has many dependencies. .ci/run traces runs it.
package tracetest
