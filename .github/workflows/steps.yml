# Runs each step of a suite as a job of its own. .ci/steps.sh lists them.
name: steps

on:
  workflow_call:
    inputs:
      suite:
        description: gate or slow
        type: string
        required: true

permissions:
  contents: read

jobs:
  list:
    runs-on: ubuntu-latest
    outputs:
      steps: ${{ steps.list.outputs.steps }}
    steps:
      - uses: actions/checkout@v4
      - id: list
        run: echo "steps=$(.ci/run --list ${{ inputs.suite }} | jq -Rnc '[inputs]')" >>"$GITHUB_OUTPUT"

  step:
    name: ${{ matrix.step }}
    needs: list
    runs-on: ubuntu-latest
    timeout-minutes: 40
    strategy:
      fail-fast: false
      matrix:
        step: ${{ fromJSON(needs.list.outputs.steps) }}
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # The long forms of upgrade and operate build earlier commits.
      - uses: actions/setup-go@v5
        with:
          go-version: 1.27.x # as in release.yml. The step vulnerabilities also scans the standard library.
          check-latest: true
          cache: false # It would keep one cache for all jobs, which compile different things.
      - uses: actions/cache@v4
        if: inputs.suite == 'gate'
        with:
          path: |
            ~/.cache/go-build
            ~/.cache/golangci-lint
          key: ${{ matrix.step }}-${{ github.sha }}
          restore-keys: ${{ matrix.step }}-
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      # The steps install packages and create network namespaces, so they need root.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run ${{ inputs.suite == 'slow' && 'full' || '' }} ${{ matrix.step }}
      - run: sudo chown -R "$USER" ~/.cache # so that the cache can be saved
