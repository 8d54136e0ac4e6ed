name: ci

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  change:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests build the packages of released commits
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: |
            go.sum
            tools/go.sum
      # The record of the queue passes from one run to the next, also after a failure.
      - uses: actions/cache/restore@v4
        with:
          path: ${{ runner.temp }}/checks.json
          key: checks-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: checks-
      - run: WARREN_TEST_RECORD=$RUNNER_TEMP/checks.json .ci/run
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: ${{ runner.temp }}/checks.json
          key: checks-${{ github.run_id }}-${{ github.run_attempt }}

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    name: make test-all ${{ matrix.checks }}
    strategy:
      fail-fast: false
      matrix:
        checks: # together, the whole queue
          - RUN='^mirrors/'
          - RUN='^race/'
          - SKIP='^(mirrors|race)/'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - uses: actions/setup-go@v5
        with:
          go-version-file: go.mod
          cache-dependency-path: |
            go.sum
            tools/go.sum
      - run: make test-all ${{ matrix.checks }}
