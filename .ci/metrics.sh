# shellcheck shell=bash
# The step metrics: a real Prometheus watches five nodes, with the alerts and the dashboard of deploy/. Then it prints what metrics cost a call.

run_metrics() {
  local status=0
  if ! { command -v prometheus && command -v promtool; } >/dev/null && ! install prometheus; then
    note_missing 'metrics: prometheus and promtool (Debian: prometheus)'
    return 75
  fi
  promtool check config deploy/prometheus/prometheus.yml
  promtool test rules deploy/prometheus/alerts_test.yml
  go_test "metrics" -timeout 5m -run '^TestPrometheus' -tags process ./internal/checks/proctest/ || status=$?
  figures metrics
  ((full)) || return "$status"
  go test -timeout 5m -run='^$' -bench='Metrics/.*/c=64' -benchtime="${METRICS_CALLS:-160000}x" ./node || status=$?
  return "$status"
}
