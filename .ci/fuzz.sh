# shellcheck shell=bash
# The step fuzz of .ci/run: every fuzz target for a short time.

# fuzz_build FOLDER: builds the tests of a package for fuzzing, once for all its targets, and sets $fuzz_program.
fuzz_build() {
  fuzz_program=$work/fuzz${1//\//_}.test
  [[ -x $fuzz_program ]] || go test -c -fuzz=. -ldflags=-w -o "$fuzz_program" "$1"
}

# fuzz_one FOLDER NAME: runs a target of $fuzz_program and prints its executions. Go before 1.27 at times reports the end of the fuzz time
# itself as a failure, "context deadline exceeded" without a failing input (golang/go issue 75804). That is a pass. A machine
# with other work may not get past the inputs at hand; then the target is tried again.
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

# test_files: the test files of the root module, relative to the root.
test_files() {
  # shellcheck disable=SC2016 # $d belongs to the template
  local each='{{$d := .Dir}}{{range .TestGoFiles}}{{$d}}/{{.}}{{"\n"}}{{end}}{{range .XTestGoFiles}}{{$d}}/{{.}}{{"\n"}}{{end}}'
  go list -f "$each" ./... | sed -n "s|^$PWD/||p"
}

# fuzz_targets: a line for each target, with its folder and its name.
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
    printf 'no fuzz target found: something reads bytes from outside, so there should be some\n'
    return 1
  fi
  return "$status"
}
