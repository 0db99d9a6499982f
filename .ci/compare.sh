# shellcheck shell=bash
# The step compare measures the time per call in this tree against a commit. It runs only when named.
#
# The speed of a shared machine drifts by 20 % within seconds, so consecutive runs cannot show a 3 %
# difference. Instead, both benchmarks alternate in 15 ms slices (SIGSTOP and SIGCONT), so that drift
# affects them equally.
#
#   COMPARE_BASE=HEAD       the commit to compare with
#   COMPARE_ROUNDS=9        runs per benchmark; the step prints the median, minimum and maximum
#   COMPARE_CALLS=1000000   calls per run
#   COMPARE_PACKAGE=node    the folder that has the benchmarks, in both commits
#   COMPARE_BENCH='Mesh/raw/c=64 Mesh/raw-worker/c=64 Mesh/typed-keyed/c=64'   their names, without "Benchmark"
#
# For durable calls: COMPARE_PACKAGE=entity COMPARE_BENCH=Durable/method/c=64 COMPARE_CALLS=200000

# compare_once BENCHMARK: prints the slowdown of the new binary, in percent.
compare_once() {
  local side began
  local -A pid=() took=([old]=0 [new]=0)
  for side in old new; do
    # Fix GOGC, because the tests' default differs between commits.
    GOGC=100 "$work/$side.test" -test.run '^$' -test.bench "^Benchmark${1//\//\$/^}\$" -test.benchtime "${COMPARE_CALLS:-1000000}x" >"$work/$side.out" &
    pid[$side]=$!
    printf '%s\n' "$!" >>"$work/pids"
    kill -STOP "${pid[$side]}"
  done
  while ((${#pid[@]} > 0)); do
    for side in "${!pid[@]}"; do
      began=${EPOCHREALTIME/./}
      kill -CONT "${pid[$side]}" 2>/dev/null || true
      read -r -t 0.015 <>"$work/never" || true # sleep would start a process
      kill -STOP "${pid[$side]}" 2>/dev/null || { sed -i "/^${pid[$side]}\$/d" "$work/pids" && unset "pid[$side]"; }
      took[$side]=$((took[$side] + ${EPOCHREALTIME/./} - began))
    done
  done
  if ! grep -q 'ns/op' "$work/old.out" || ! grep -q 'ns/op' "$work/new.out"; then
    cat "$work/old.out" "$work/new.out" >&2
    return 1
  fi
  awk -v old="${took[old]}" -v new="${took[new]}" 'BEGIN { print 100 * (new / old - 1) }'
}

run_compare() {
  local base=${COMPARE_BASE:-HEAD} package=./${COMPARE_PACKAGE:-node} name round
  mkdir "$work/base"
  mkfifo "$work/never"
  git archive "$base" | tar -x -C "$work/base"
  go -C "$work/base/$package" test -c -o "$work/old.test"
  go -C "$package" test -c -o "$work/new.test"
  printf 'time per call against %s\n' "$base"
  for name in ${COMPARE_BENCH:-Mesh/raw/c=64 Mesh/raw-worker/c=64 Mesh/typed-keyed/c=64}; do
    for ((round = 0; round < ${COMPARE_ROUNDS:-9}; round++)); do compare_once "$name"; done >"$work/percents"
    sort -g "$work/percents" | awk -v name="$name" '
      { p[NR] = $1 }
      END { printf "%-24s %+5.1f %%  (%+.1f to %+.1f in %d rounds)\n", name, p[int((NR + 1) / 2)], p[1], p[NR], NR }'
  done
}
