# shellcheck shell=bash
# The simulator's step of .ci/run.
#
#   SIM_FUZZ=60      random scenarios that must hold
#   SIM_NODES=100    nodes of the run whose speed is printed
#
# The step search runs only when it is named, and takes hours:
#
#   SEARCH_ROUNDS=200   times that the random scenarios of the step sim run, each time in new processes
#   SEARCH_MINUTES=60   time for scenarios of new seeds, which begin at SEARCH_SEED (default: the time)

# sim_fields FILE: the figures of a result in one line.
sim_fields() {
  tr -d '\n' <"$1" | sed -E 's/"series": *\{.*$//' | awk '
    function field(name,   m) { return match($0, "\"" name "\": *[^,}]*") ? substr($0, RSTART, RLENGTH) : "" }
    function value(name,   s) { s = field(name); sub(/^[^:]*: */, "", s); gsub(/[" ]/, "", s); return s }
    { printf "%-16s %4s nodes %7.1f s virtual %6.2f s wall %6.0fx  availability %.5f  p99 %8.2f ms  moved %s/%s\n",
        value("scenario"), value("nodes"), value("virtual_s"), value("wall_s"), value("ratio"), value("availability"),
        value("p99_ms"), value("moved_partitions"), value("moved_required") }'
}

# sim_hash FILE: the hash of a result's trace.
sim_hash() { grep -oE '"trace_hash": *"[0-9a-f]+"' "$1" | grep -oE '[0-9a-f]{64}'; }

# Every scenario that is shipped holds, in virtual time.
sim_shipped() {
  local name status=0
  for name in $("$1" sim list -o json | grep -oE '"name": *"[^"]+"' | cut -d'"' -f4); do
    if "$1" sim "$name" -o json >"$work/sim.json"; then
      sim_fields "$work/sim.json"
      sim_held=$((sim_held + 1))
    else
      printf 'FAILED: %s\n' "$name"
      "$1" sim "$name" || true
      status=1
    fi
  done
  return "$status"
}

# The same seed gives the same trace, another one another.
sim_exact() {
  local run hash first='' other
  for run in 1 2 3; do
    "$1" sim crash-one --exact --nodes 5 --duration 20s -o json >"$work/exact.json"
    hash=$(sim_hash "$work/exact.json")
    printf 'exact run %d: %s\n' "$run" "$hash"
    [[ -z $first || $hash == "$first" ]] || return 1
    first=$hash
  done
  "$1" sim crash-one --exact --nodes 5 --duration 20s --seed 2 -o json >"$work/exact.json"
  other=$(sim_hash "$work/exact.json")
  printf 'another seed: %s\n' "$other"
  [[ $other != "$first" ]]
}

# sim_breaks PROGRAM FILE: the file breaks an invariant again, in one of five runs: events at the same instant may change
# their order between runs.
sim_breaks() {
  local run
  for run in 1 2 3 4 5; do
    "$1" sim "$2" >/dev/null 2>&1 || return 0
  done
  printf 'FAILED: it held in %d runs:\n' "$run"
  cat "$2"
  return 1
}

# Each planted bug is found and made small; without one nothing is.
sim_fuzz() {
  local bug status faults
  for bug in stale-table $(size '' 'serve-foreign retry-ambiguous no-refutation let-in-unreachable found-alone'); do
    status=0
    rm -f "$work/found.yaml"
    "$1" sim fuzz --plant "$bug" --out "$work/found.yaml" -o json >"$work/fuzz.json" 2>/dev/null || status=$?
    faults=$(json_number faults <"$work/fuzz.json")
    printf '%-16s found after %s scenarios, %s faults left, broke again in %s of 5 runs, %.1f s\n' "$bug" \
      "$(json_number runs <"$work/fuzz.json")" "$faults" "$(json_number again <"$work/fuzz.json")" \
      "$(json_number wall_s <"$work/fuzz.json")"
    if [[ -z $faults || ! -s $work/found.yaml ]] || ((status != 1 || faults > 5)); then
      printf 'FAILED: exit status %d (1 is right), %s faults (more than 5 are too many)\n' "$status" "${faults:-no}"
      return 1
    fi
    sim_breaks "$1" "$work/found.yaml" || return 1
  done
  "$1" sim fuzz --runs "${SIM_FUZZ:-$(size 10 60)}" --minutes 5 --out "$work/clean.yaml" || { cat "$work/clean.yaml"; return 1; }
}

run_sim() {
  local program=$work/meshnode sim_held=0
  go build -o "$program" ./cmd/meshnode
  sim_shipped "$program" || return 1
  printf 'scenarios that held: %d\n' "$sim_held"
  ((sim_held > 0)) || return 1
  if ((full)); then
    "$program" sim crash-one --nodes "${SIM_NODES:-100}" -o json >"$work/sim.json"
    sim_fields "$work/sim.json"
    sim_exact "$program" || return 1
  fi
  sim_fuzz "$program" || return 1
  go_test "sim" -timeout 5m -run '^TestSimulator$' -tags process ./internal/checks/proctest/ || return 1
  figures sim
}

# Events at the same instant change their order from run to run, so a scenario that holds once may not always hold.
run_search() {
  local program=$work/meshnode found=$work/found.yaml rounds=${SEARCH_ROUNDS:-200} seed=${SEARCH_SEED:-$(date +%s)} round
  go build -o "$program" ./cmd/meshnode
  for ((round = 1; round <= rounds; round++)); do
    printf 'round %d of %d: ' "$round" "$rounds"
    "$program" sim fuzz --runs "${SIM_FUZZ:-60}" --minutes 60 --out "$found" || { cat "$found"; return 1; }
  done
  printf 'seeds from %s on: ' "$seed"
  "$program" sim fuzz --seed "$seed" --runs 1000000 --minutes "${SEARCH_MINUTES:-60}" --out "$found" || { cat "$found"; return 1; }
}
