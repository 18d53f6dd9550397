# Runs `.ci/run` as the runner's ordinary user. The release workflow calls this one too.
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
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    steps:
      - uses: actions/checkout@v4
      # Only root can install these, so `.ci/run` would leave out their checks. The runner has Chromium.
      - run: sudo apt-get update && sudo apt-get install --yes --no-install-recommends podman runc busybox-static
      - uses: mamba-org/setup-micromamba@v2
      - run: test "$(id -u)" != 0 && .ci/run
