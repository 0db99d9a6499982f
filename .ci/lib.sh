# shellcheck shell=bash
# Helpers of .ci/run: steps, things that are missing, background processes, packages of the system.

work=$(mktemp -d "${TMPDIR:-/tmp}/meshnode-ci.XXXXXX")
: >"$work/pids"
: >"$work/missing"
: >"$work/summary"
: >"$work/failures"
spare_pid=

# note_missing WHAT: records something that this machine couldn't check or a test that skipped itself. Said at once and
# again at the end.
note_missing() {
  printf 'MISSING: %s\n' "$*"
  printf '%s\n' "$*" >>"$work/missing"
}

# background COMMAND...: starts a process whose output goes to $work/background.log, sets $background_pid, and has it
# ended with the script whatever happens.
background() {
  "$@" >>"$work/background.log" 2>&1 &
  background_pid=$!
  printf '%s\n' "$background_pid" >>"$work/pids"
}

# end_process PID: asks it to end, waits up to 10 s, then kills it. Its status is returned if it is our child.
end_process() {
  local pid=$1 i
  sed -i "/^$pid\$/d" "$work/pids" # the system may give the number to another process from now on
  kill -TERM "$pid" 2>/dev/null || return 0
  for ((i = 0; i < 100; i++)); do
    kill -0 "$pid" 2>/dev/null || break
    sleep 0.1
  done
  if kill -0 "$pid" 2>/dev/null; then
    printf 'process %s did not end within 10 s of SIGTERM: killed\n' "$pid"
    kill -KILL "$pid" 2>/dev/null || true
    return 1
  fi
  wait "$pid" 2>/dev/null
}

# wait_for SECONDS COMMAND...: repeats the command until it succeeds.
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

# end_background: ends what background() started and nobody has ended yet.
end_background() {
  local pid pids
  mapfile -t pids <"$work/pids"
  for pid in "${pids[@]}"; do
    end_process "$pid" || true
  done
}

cleanup() {
  local status=$?
  trap - EXIT INT TERM
  end_background
  [[ -z $spare_pid ]] || kill -TERM -- "-$spare_pid" 2>/dev/null || true
  rm -rf "$work"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# install PACKAGE...: installs packages of the system, where this is Debian or Ubuntu and we are root.
install() {
  if [[ $(id -u) != 0 ]] || ! command -v apt-get >/dev/null; then
    return 1
  fi
  printf 'installing %s\n' "$*"
  DEBIAN_FRONTEND=noninteractive apt-get update >"$work/apt.log" 2>&1 &&
    DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends "$@" >>"$work/apt.log" 2>&1 && return 0
  tail -n 5 "$work/apt.log"
  return 1
}

# now, seconds_since START: the time, and the seconds with one decimal that have passed since.
now() { date +%s%N; }
seconds_since() {
  local tenths=$((($(now) - $1) / 100000000))
  printf '%d.%d' $((tenths / 10)) $((tenths % 10))
}

# step FUNCTION TITLE: runs one step in a shell of its own, under errexit. A step that fails doesn't keep the next ones
# from running, and its last lines come again at the end; a step that returns 75 could not run here and has said what is
# missing.
step() {
  local fn=$1 title=$2 log=$work/$1.log start status=0 took word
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
      { printf '\n=== What failed in %s\n' "$title" && tail -n 40 "$log" | cut -c 1-400; } >>"$work/failures"
      ;;
  esac
  printf -- '--- %s: %s (%s s)\n' "$title" "$word" "$took"
  printf '%-8s %7s s  %s\n' "$word" "$took" "$title" >>"$work/summary"
}

# in_turn NAME...: runs these steps one after the other.
in_turn() {
  local name
  for name in "$@"; do
    step "run_$name" "$(title "$name")"
    end_background
  done
}

# in_spare_time NAME...: starts these steps, which get the processors only while nothing else wants them. They must neither
# depend on time, nor install packages, nor call background.
in_spare_time() {
  local name
  set -m # a process group, which cleanup can end
  (
    set +m
    export GOGC=400 GOMEMLIMIT=2GiB # compilers and analysers spend much of their time collecting garbage
    { chrt --idle -p 0 "$BASHPID" || renice -n 19 -p "$BASHPID" || true; } >/dev/null 2>&1
    for name in "$@"; do step "run_$name" "$(title "$name") (in spare time)"; done
  ) >"$work/spare.log" 2>&1 </dev/null &
  spare_pid=$!
  set +m
}

# await_spare_time: waits for those steps and prints their output.
await_spare_time() {
  printf '\nwaiting for the steps that run in spare time\n'
  wait "$spare_pid" || printf 'FAILED   the steps in spare time were cut short\n' >>"$work/summary"
  spare_pid=
  cat "$work/spare.log"
}

# finish START: what failed, the table of steps, what is missing, and as the last line how many steps passed and failed.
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
