# shellcheck shell=bash
# The step joining: how nodes find their cluster, lose it and find it again, in network namespaces and on loopback.

# Each test logs the rows of a table: situation, time measured, bound. Needs root, ip and iptables.
run_joining() {
  local status=0
  if ! command -v ip >/dev/null || ! command -v iptables >/dev/null; then
    install iproute2 iptables || true
  fi
  if [[ $(id -u) != 0 ]] || ! command -v ip >/dev/null || ! command -v iptables >/dev/null; then
    note_missing 'joining: root, ip and iptables'
    return 75
  fi
  # Two tests mostly wait for membership to forget members, for over three minutes. Only a full run has them.
  go_test "joining" -timeout 15m -count="${JOINING_COUNT:-1}" -run '^TestJoining' -skip "$(size 'AmongGhosts|FrozenLeaver' '^$')" -tags process ./internal/checks/proctest/ || status=$?
  sed -nE 's/^[[:space:]]+[a-z0-9_]+_test\.go:[0-9]+: joining \| /  /p' "$work/test-joining.log"
  return "$status"
}
