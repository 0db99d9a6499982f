# shellcheck shell=bash
# The step of traces of .ci/run: what nodes trace arrives at the receiver of the OpenTelemetry Collector, as one trace. The
# collector has many dependencies, so the test is a module of its own. Then it prints what tracing costs a call.

run_traces() {
  local status=0 dir=internal/checks/tracetest
  if ! go -C "$dir" mod download >"$work/collector.log" 2>&1; then
    tail -n 5 "$work/collector.log"
    note_missing "traces: the modules of the OpenTelemetry Collector, of $dir/go.mod"
    return 75
  fi
  (cd "$dir" && go_test "traces" -timeout 5m -count=1 -tags process ./...) || status=$?
  ((full)) || return "$status"
  go test -timeout 5m -run='^$' -bench=Tracing -benchtime="${TRACE_CALLS:-320000}x" ./telemetry || status=$?
  return "$status"
}
