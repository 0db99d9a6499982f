# shellcheck shell=bash
# The step fuzz runs every fuzz target for FUZZTIME.

# fuzz_build DIR: builds a package's instrumented test binary once, and sets $fuzz_program.
fuzz_build() {
  fuzz_program=$work/fuzz${1//\//_}.test
  [[ -x $fuzz_program ]] || go test -c -fuzz=. -ldflags=-w -o "$fuzz_program" "$1"
}

# fuzz_one DIR NAME: runs a target of $fuzz_program and prints its number of executions. Go before
# 1.27 sometimes reports the end of the fuzz time as "context deadline exceeded" with no failing input
# (golang/go issue 75804); that counts as a pass. A busy machine may not get past the seed corpus, so
# a run with no executions is retried.
fuzz_one() {
  local log=$work/fuzz.log
  for _ in 1 2 3; do
    if ! (cd "$1" && "$fuzz_program" -test.run='^$' -test.fuzz="^$2\$" -test.fuzztime="${FUZZTIME:-5s}" \
      -test.fuzzminimizetime=10x -test.fuzzcachedir="$(go env GOCACHE)/fuzz/$(go list -m)/$1") >"$log" 2>&1 &&
      { grep -q 'Failing input written' "$log" || ! grep -q '^ *context deadline exceeded$' "$log"; }; then
      break
    fi
    fuzz_execs=$(sed -nE 's/.*execs: ([0-9]+).*/\1/p' "$log" | tail -n 1)
    printf '%12d executions  %s %s\n' "${fuzz_execs:=0}" "$1" "$2"
    ((fuzz_execs == 0)) || return 0
  done
  fuzz_execs=0
  printf 'FAILED %s %s\n' "$1" "$2"
  cat "$log"
  return 1
}

# test_files: prints the test files of the root module, relative to the root.
test_files() {
  # shellcheck disable=SC2016 # $d belongs to the template
  local each='{{$d := .Dir}}{{range .TestGoFiles}}{{$d}}/{{.}}{{"\n"}}{{end}}{{range .XTestGoFiles}}{{$d}}/{{.}}{{"\n"}}{{end}}'
  go list -f "$each" ./... | sed -n "s|^$PWD/||p"
}

# fuzz_targets: prints the directory and name of each target.
fuzz_targets() {
  test_files | xargs -d '\n' -r grep -HoE '^func Fuzz[A-Za-z0-9_]*' | sed -E 's|^(.*)/[^/]*:func |./\1 |'
}

run_fuzz() {
  local dir name count=0 total=0 status=0
  while read -r dir name; do
    count=$((count + 1))
    fuzz_build "$dir"
    fuzz_one "$dir" "$name" || status=1
    total=$((total + fuzz_execs))
  done < <(fuzz_targets)
  printf '%d fuzz targets, %d executions, %s each\n' "$count" "$total" "${FUZZTIME:-5s}"
  if ((count == 0)); then
    printf 'no fuzz target found\n'
    return 1
  fi
  return "$status"
}
