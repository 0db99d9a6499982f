# shellcheck shell=bash
# The step search looks for rare simulator failures. It takes hours and runs only when named.
# Simultaneous events can be reordered between runs, so a scenario that passes once can fail later.
#
#   SEARCH_ROUNDS=200   repetitions of the step sim's random scenarios, each in a new process
#   SEARCH_MINUTES=60   time spent on new seeds
#   SEARCH_SEED=N       first new seed; defaults to the current time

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
