# shellcheck shell=bash
# Helpers of .ci/run: running steps, installing prerequisites and managing background processes.

work=$(mktemp -d "${TMPDIR:-/tmp}/meshnode-ci.XXXXXX")
: >"$work/pids"
: >"$work/missing"
: >"$work/summary"
: >"$work/failures"
declare -A lane_pids=() # by name; see start_lane

# note_missing WHAT: reports a missing prerequisite or a skipped test, now and in the summary.
note_missing() {
  printf 'MISSING: %s\n' "$*"
  printf '%s\n' "$*" >>"$work/missing"
}

# background COMMAND...: starts a process that logs to $work/background.log. It is stopped after the
# current step, or when the script exits.
background() {
  "$@" >>"$work/background.log" 2>&1 &
  printf '%s\n' "$!" >>"$work/pids"
}

# stop_process PID: sends SIGTERM, then SIGKILL after 10 s.
stop_process() {
  local pid=$1 i
  sed -i "/^$pid\$/d" "$work/pids" # the PID may be reused from now on
  kill -TERM "$pid" 2>/dev/null || return 0
  for ((i = 0; i < 100; i++)); do
    kill -0 "$pid" 2>/dev/null || break
    sleep 0.1
  done
  if kill -0 "$pid" 2>/dev/null; then
    printf 'process %s did not exit within 10 s of SIGTERM: killed\n' "$pid"
    kill -KILL "$pid" 2>/dev/null || true
    return 1
  fi
  wait "$pid" 2>/dev/null
}

# wait_for SECONDS COMMAND...: retries the command until it succeeds.
wait_for() {
  local until=$((SECONDS + $1))
  shift
  until "$@" >/dev/null 2>&1; do
    if ((SECONDS >= until)); then
      return 1
    fi
    sleep 0.2
  done
}

# stop_background: stops all remaining background processes.
stop_background() {
  local pid pids
  mapfile -t pids <"$work/pids"
  for pid in "${pids[@]}"; do
    stop_process "$pid" || true
  done
}

cleanup() {
  local status=$? pid
  trap - EXIT INT TERM
  stop_background
  for pid in "${lane_pids[@]}"; do kill -TERM -- "-$pid" 2>/dev/null || true; done
  rm -rf "$work"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# apt_install PACKAGE...: installs Debian packages. Fails without root or apt-get.
apt_install() {
  if [[ $(id -u) != 0 ]] || ! command -v apt-get >/dev/null; then
    return 1
  fi
  printf 'installing %s\n' "$*"
  # The lanes take turns, because apt-get fails if another one runs.
  local apt=(flock --close "$work/apt.lock" env DEBIAN_FRONTEND=noninteractive apt-get)
  "${apt[@]}" update >"$work/apt.log" 2>&1 &&
    "${apt[@]}" install -y --no-install-recommends "$@" >>"$work/apt.log" 2>&1 && return 0
  tail -n 5 "$work/apt.log"
  return 1
}

# has COMMAND...: succeeds if all the commands are installed.
has() { hash "$@" 2>/dev/null; }

# unavailable WHAT: exits the current step because a prerequisite is missing.
unavailable() {
  note_missing "$step_name: $1"
  exit 75
}

# require PACKAGES CHECK...: installs the space-separated Debian packages unless CHECK succeeds.
require() {
  flock "$work/apt.lock" true # another lane may have unpacked the packages, but not configured them yet
  # shellcheck disable=SC2086 # $1 is a list
  "${@:2}" >/dev/null 2>&1 || apt_install $1 || unavailable "the Debian packages $1"
}

# require_conda PREFIX PACKAGES COMMAND...: installs conda-forge's packages in PREFIX unless the command succeeds.
require_conda() {
  for _ in 1 2 3; do
    "${@:3}" >/dev/null 2>&1 && return 0
    rm -rf "$1" # an interrupted installation
    # shellcheck disable=SC2086 # $2 is a list
    micromamba create --quiet --yes --prefix "$1" --override-channels --channel conda-forge $2 && return 0
  done
  unavailable "micromamba and the conda-forge packages $2"
}

# now prints the time in nanoseconds. seconds_since START prints the elapsed seconds.
now() { date +%s%N; }
seconds_since() {
  local tenths=$((($(now) - $1) / 100000000))
  printf '%d.%d' $((tenths / 10)) $((tenths % 10))
}

# step FUNCTION TITLE: runs a step in a subshell with errexit. A failure does not stop later steps;
# the summary repeats the messages of its failed tests, or else its last lines.
# Exit status 75 means that a prerequisite is missing.
step() {
  local fn=$1 step_name=${1#run_} title=$2 log=$work/$1.log start status=0 took word
  printf '\n=== %s\n' "$title"
  start=$(now)
  set +e
  (
    set -euo pipefail
    trap - EXIT INT TERM
    "$fn"
  ) 2>&1 | tee "$log"
  status=${PIPESTATUS[0]}
  set -e
  took=$(seconds_since "$start")
  case $status in
    0) word=passed ;;
    75) word=missing ;;
    *)
      word=FAILED
      [[ -s $work/$step_name.messages ]] || tail -n 40 "$log" >"$work/$step_name.messages"
      { printf '\n=== Failure in %s\n' "$title" && head -n 300 "$work/$step_name.messages" | cut -c 1-400; } >>"$work/failures"
      ;;
  esac
  printf -- '--- %s: %s (%s s)\n' "$title" "$word" "$took"
  printf '%-8s %7s s  %s\n' "$word" "$took" "$title" >>"$work/summary"
}

# run_steps NAME...: runs the steps sequentially.
run_steps() {
  local name
  for name in "$@"; do
    step "run_$name" "$(title "$name")"
    stop_background
  done
}

# start_lane LANE NAME...: runs the steps sequentially in the background. They must not call background.
# The lane "idle" has idle CPU priority, so its steps must not be sensitive to timing.
start_lane() {
  local lane=$1 name
  shift
  set -m # a separate process group, so that cleanup can kill it
  (
    set +m
    if [[ $lane == idle ]]; then
      export GOGC=400 GOMEMLIMIT=2GiB # compilers and analysers spend much of their time collecting garbage
      { chrt --idle -p 0 "$BASHPID" || renice -n 19 -p "$BASHPID" || true; } >/dev/null 2>&1
    fi
    for name in "$@"; do step "run_$name" "$(title "$name") ($lane lane)"; done
  ) >"$work/lane-$lane.log" 2>&1 </dev/null &
  lane_pids[$lane]=$!
  set +m
}

# wait_lanes: waits for the lanes and prints their output.
wait_lanes() {
  local lane
  for lane in "${!lane_pids[@]}"; do
    printf '\nwaiting for the %s lane\n' "$lane"
    wait "${lane_pids[$lane]}" || printf 'FAILED   the %s lane was aborted\n' "$lane" >>"$work/summary"
    unset "lane_pids[$lane]"
    cat "$work/lane-$lane.log"
  done
}

# finish START: prints the failures, the table of steps, the missing prerequisites and the totals.
finish() {
  local missing passed failed
  passed=$(grep -c '^passed' "$work/summary" || true)
  failed=$(grep -c '^FAILED' "$work/summary" || true)
  missing=$(wc -l <"$work/missing")
  cat "$work/failures"
  printf '\n=== Summary (%s s)\n' "$(seconds_since "$1")"
  cat "$work/summary"
  printf '\nmissing or skipped: %d\n' "$missing"
  sed 's/^/  - /' "$work/missing"
  printf '%d passed, %d failed\n' "$passed" "$failed"
  # A step that could not run has not passed.
  ((failed == 0)) && ! grep -q '^missing' "$work/summary"
}
