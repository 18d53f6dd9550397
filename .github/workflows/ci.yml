# Runs the jobs of `.ci/run` in parallel, as the runner's ordinary user. The release workflow calls this one too.
name: ci

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    name: ${{ matrix.job }}
    strategy:
      fail-fast: false
      matrix:
        job: [lint, docs, quick, rest, demo, data]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
      # Only root can install these, so `.ci/run` would leave out their checks. The runner has Chromium.
      - if: matrix.job == 'rest'
        run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends podman runc busybox-static
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: test "$(id -u)" != 0 && .ci/run ${{ matrix.job }}

  # The two commands of the README, as a user of a Mac types them.
  macos:
    runs-on: macos-15
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: cargo xtask demo
      - run: cargo xtask test
