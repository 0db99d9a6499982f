# shellcheck shell=bash
# The step browser of .ci/run: the console in Chromium, against processes that serve calls and are killed. Before that, its
# page is built anew, and must be the one that is committed.

run_browser() {
  local dir=$work/console status=0
  if ! { command -v node && command -v npm; } >/dev/null && ! install nodejs npm; then
    note_missing 'browser: node and npm (Debian: nodejs, npm)'
    return 75
  fi
  if ! { command -v chromium || command -v google-chrome; } >/dev/null && ! install chromium; then
    note_missing 'browser: Chromium (Debian: chromium)'
    return 75
  fi
  mkdir "$dir"
  tar -C internal/console --exclude node_modules --exclude dist -cf - . | tar -C "$dir" -xf -
  if ! npm --prefix "$dir" ci --no-audit --no-fund >"$work/npm.log" 2>&1; then
    tail -n 5 "$work/npm.log"
    note_missing 'browser: the packages from npm, of internal/console/package-lock.json'
    return 75
  fi
  npm --prefix "$dir" run build
  if ! diff -r internal/console/dist "$dir/dist" >"$work/dist.diff"; then
    head -c 2000 "$work/dist.diff"
    printf '\ninternal/console/dist is not what internal/console/src makes: run npm run build there, and commit it\n'
    return 1
  fi
  export AXE=$dir/node_modules/axe-core/axe.min.js
  (cd internal/checks/browser && go_test "browser" -timeout 8m -count=1 -tags process ./...) || status=$?
  figures browser
  return "$status"
}
