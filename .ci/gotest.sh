# shellcheck shell=bash
# Runs Go tests and summarizes their output. The full output of a run is in $work/test-TITLE.log.

# Limits each test binary. It only ends a hang, so it allows for a slow and busy machine.
test_timeout=30m

# failures LOG PART: prints a part of each failed test's output from go test -v. PART "logs" is the last
# 80 lines of its nodes' logs. "messages" is the first 10 and the last 20 other lines, and the first 30 of a
# panic or a data race. Tests left unfinished by a panic or a timeout count as failed.
failures() {
  awk -v part="$2" '
    function show(name, heading,   lines, n, i, first, last) {
      n = split(text[name], lines, "\n") - 1
      first = part == "logs" ? 0 : 10
      last = part == "logs" ? 80 : 20
      if (n > 0 || part == "messages" && heading ~ /FAIL/) print heading
      for (i = 1; i <= n; i++) if (i <= first || i > n - last) print lines[i]
      delete text[name]
    }
    function flush(   name) { for (name in text) show(name, "--- output " name) }
    !/^        / { in_log = /\.go:[0-9]+: (end of the )?log of / }
    /^=== (RUN|PAUSE|CONT|NAME)/ { current = $3; crash = 0; next }
    /^ *--- (PASS|SKIP): / { delete text[$3]; current = ""; next }
    /^ *--- FAIL: / { show($3, $0); current = ""; next }
    /^(ok|FAIL|\?)[ \t]+[^ \t]+\// { if ($1 == "FAIL") { flush(); print }; split("", text); current = ""; crash = 0; next }
    /^(PASS|FAIL)$/ { next }
    /^==================$/ { crash = 0; next }
    /^(panic: |fatal error: |WARNING: DATA RACE)/ { crash = 1 }
    crash { if ((crash++ <= 30) == (part == "messages") && crash < 200) print; next }
    (in_log && !/^ *(panic|fatal error): /) == (part == "logs") { text[current] = text[current] $0 "\n" }
    END { flush() }
  ' "$1"
}

# summarize TITLE STATUS: prints the result of each package, the failures and the counts, records
# skipped tests as missing, and returns STATUS.
summarize() {
  local title=$1 status=$2 log=$work/test-$1.log name
  grep -E '^(ok|FAIL|\?|panic:)[[:space:]]' "$log" || true
  if ((status != 0)); then
    printf '\n%s: logs of the failed tests\n' "$title"
    failures "$log" logs
    printf '\n%s: failures\n' "$title"
    failures "$log" messages | tee -a "$work/${step_name:-}.messages"
  fi
  printf '%s: %d passed, %d failed, %d skipped (tests and subtests)\n' "$title" \
    "$(grep -cE '^[[:space:]]*--- PASS' "$log")" \
    "$(grep -cE '^[[:space:]]*--- FAIL' "$log")" \
    "$(grep -cE '^[[:space:]]*--- SKIP' "$log")"
  while read -r name; do
    note_missing "$title: $name was skipped"
  done < <(sed -nE 's/^[[:space:]]*--- SKIP: ([^ ]+).*/\1/p' "$log")
  return "$status"
}

# go_test TITLE ARGS...: runs go test without the result cache.
go_test() {
  local title=$1 status=0
  shift
  go test -v -count=1 -timeout "$test_timeout" "$@" >"$work/test-$title.log" 2>&1 || status=$?
  summarize "$title" "$status"
}

# test_logs TITLE: prints the last measurements that the tests logged.
test_logs() {
  sed -nE '/: log of /d; s/^[[:space:]]+[a-z0-9_]+_test\.go:[0-9]+: /  /p' "$work/test-$1.log" | tail -n 60
}

# build_programs: builds the programs that the process tests start, once for all steps.
build_programs() {
  export PROCTEST_PROGRAMS=$work
  [[ -x $work/meshnode ]] || go build -o "$work/" ./cmd/meshnode ./internal/checks/proctest/{worker,entityworker,bankworker}
}

# proctest TITLE PATTERN [FLAGS...]: runs the matching tests of internal/checks/proctest.
# All steps share one test binary, which saves linking it for each.
proctest() {
  local title=$1 pattern=$2 dir=./internal/checks/proctest log=$work/test-$1.log status=0 result=ok
  shift 2
  [[ -x $work/proctest.test ]] || go test -c -tags "$(size process process,long)" -o "$work/proctest.test" "$dir" || return
  build_programs || return
  (cd "$dir" && "$work/proctest.test" -test.v -test.paniconexit0 -test.timeout "$test_timeout" -test.run "$pattern" "$@") \
    >"$log" 2>&1 </dev/null || status=$?
  if ! grep -q '^=== RUN' "$log"; then # the pattern matches nothing
    cat "$log"
    return 1
  fi
  ((status == 0)) || result=FAIL
  printf '%s\t%s\n' "$result" "$dir" >>"$log"
  test_logs "$title"
  summarize "$title" "$status"
}
