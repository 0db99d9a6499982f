# shellcheck shell=bash
# Helpers of .ci/run: background processes, prerequisites, and running steps.

work=$(mktemp -d "${TMPDIR:-/tmp}/meshnode-ci.XXXXXX")
cache=${XDG_CACHE_HOME:-$HOME/.cache}/meshnode-ci
export FIXTURE_DIR=$work/fixture # The process tests of all steps share what they build.
mkdir "$FIXTURE_DIR"
exec 3>&1 # for the results of steps, which appear at once, also from a lane
touch "$work"/{pids,summary,failures}
declare -a steps=()
declare -A lanes=() is_slow=() needs=() titles=() # by step
declare -A lane_pids=()
step_pid=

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

# stop_step: ends the processes of the current step.
stop_step() {
  [[ -z $step_pid ]] || kill -TERM -- "-$step_pid" 2>/dev/null || true
  step_pid=
}

cleanup() {
  local status=$? pid
  trap - EXIT INT TERM
  stop_background
  stop_step
  for pid in "${lane_pids[@]}"; do kill -TERM -- "-$pid" 2>/dev/null || true; done
  rm -rf "$work"
  exit "$status"
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# has COMMAND...: succeeds if all the commands are installed.
has() { hash "$@" 2>/dev/null; }

# unavailable WHAT: fails the current step, because a prerequisite is missing.
unavailable() {
  echo "MISSING: $1"
  exit 1
}

# require_debian PACKAGE...: installs the packages, unless they are there. The lanes take turns.
require_debian() {
  [[ $(dpkg-query --show --showformat '${db:Status-Status}\n' "$@" 2>&1 | sort -u) != installed ]] || return 0
  if ! has dpkg-query; then
    echo "this is not Debian, so the tests fail unless you have installed the equivalents of: $*"
    return 0
  fi
  ((EUID == 0)) || unavailable "the Debian packages $*; install them, or run this as root"
  echo "installing $*"
  local apt=(flock --close "$work/install.lock" env DEBIAN_FRONTEND=noninteractive apt-get -qq)
  { "${apt[@]}" update && "${apt[@]}" install -y --no-install-recommends "$@"; } >/dev/null || unavailable "the Debian packages $*"
}

# require_conda NAME PACKAGE...: installs packages of conda-forge in $cache/NAME, and puts their programs on the PATH.
require_conda() {
  local prefix=$cache/$1
  PATH=$prefix/bin:$PATH
  grep -sqxF "$*" "$prefix/installed" && return
  for _ in 1 2 3; do
    rm -rf "$prefix" # other versions, or an interrupted installation
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "${@:2}" &&
      echo "$*" >"$prefix/installed" && return
  done
  unavailable "micromamba and the conda-forge packages ${*:2}"
}

# step NAME LANE SLOW NEEDS TITLE: declares a step.
step() {
  [[ $2 =~ ^(first|idle|[123]|last|-)$ && $3 =~ ^(yes|no)$ ]] || { echo "step $1: bad LANE or SLOW" >&2 && exit 2; }
  steps+=("$1")
  lanes[$1]=$2
  is_slow[$1]=$3
  needs[$1]=$4
  titles[$1]=$5
}

# list_steps [SUITE]: see .ci/run.
list_steps() {
  local name suites
  [[ $1 =~ ^(gate|slow|)$ ]] || { echo "unknown suite '$1'; want gate or slow" >&2 && exit 2; }
  for name in "${steps[@]}"; do
    suites=
    [[ ${lanes[$name]} == - ]] || suites+='gate '
    [[ ${is_slow[$name]} == no ]] || suites+=slow
    if [[ -z $1 ]]; then
      printf '%-19s %-10s %s\n' "$name" "$suites" "${titles[$name]}"
    elif [[ $suites == *$1* ]]; then
      echo "$name"
    fi
  done
}

# run_step NAME: runs a step in a subshell with errexit. A failure does not stop later steps.
run_step() {
  local log=$work/$1.log began=$SECONDS result=passed need
  printf '\n=== %s: %s\n' "$1" "${titles[$1]}"
  : >"$log"
  set +e
  set -m # a separate process group, so that nothing outlives the step
  (
    set +m
    set -e
    trap - EXIT INT TERM
    for need in ${needs[$1]}; do provide "$need"; done
    if declare -F "run_$1" >/dev/null; then "run_$1"; else test_subject "$1"; fi
  ) </dev/null &>>"$log" 3>&- &
  step_pid=$!
  set +m
  tail -n +1 -f -s 0.1 --pid $! "$log" &
  wait "$step_pid" || result=FAILED
  wait $!
  set -e
  stop_background
  stop_step
  printf '%-7s %5d s  %s\n' "$result" $((SECONDS - began)) "$1" | tee -a "$work/summary" >&3
  [[ $result == passed ]] || { printf '\n=== Failure in %s\n' "$1" && excerpt "$log"; } >>"$work/failures"
}

# excerpt LOG: prints the messages of a failed step, without the logs of its nodes.
excerpt() {
  awk '/^ok |"level":"(debug|info|warn)"|\.go:[0-9]+: (end of the )?log of / { next }
    { lines[++count] = substr($0, 1, 400) }
    END { for (i = 1; i <= count; i++) if (i <= 100 || i > count - 50) print lines[i] }' "$1"
}

# run_lane LANE: runs the lane's steps in turn.
run_lane() {
  local name
  for name in "${steps[@]}"; do
    if [[ ${lanes[$name]} == "$1" ]]; then run_step "$name"; fi
  done
}

# start_lane LANE: is run_lane in the background. Its steps must not call the function background. The lane "idle" has
# idle CPU priority, so its steps must not be sensitive to timing.
start_lane() {
  set -m # a separate process group, so that cleanup can kill it
  (
    set +m
    if [[ $1 == idle ]]; then
      export GOGC=400 GOMEMLIMIT=2GiB # Compilers and analysers spend much of their time collecting garbage.
      chrt --idle -p 0 "$BASHPID" || true
    fi
    trap 'stop_step; exit 143' TERM
    run_lane "$1" &>"$work/lane-$1.log"
  ) </dev/null &
  lane_pids[$1]=$!
  set +m
}

# wait_lanes: waits for the lanes, and prints their output.
wait_lanes() {
  local lane
  for lane in "${!lane_pids[@]}"; do
    wait "${lane_pids[$lane]}" || echo "FAILED  the lane $lane was aborted" >>"$work/summary"
    kill -TERM -- "-${lane_pids[$lane]}" 2>/dev/null || true
    unset "lane_pids[$lane]"
  done
  cat "$work"/lane-*.log
}

# finish: prints the failures and the table of steps. It fails unless all have passed.
finish() {
  local failed
  failed=$(grep -c '^FAILED' "$work/summary" || true)
  cat "$work/failures"
  printf '\n=== Summary (%d s)\n' "$SECONDS"
  cat "$work/summary"
  printf '%d passed, %d failed\n' "$(grep -c '^passed' "$work/summary")" "$failed"
  ((failed == 0))
}
