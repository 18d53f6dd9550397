# A tag such as `v1.2.0` makes a release. Each of its archives has the command `cdkdctl` for one system and, in the folder
# `package` beside it, the functions that `cdkdctl install` installs. The npm packages have the same contents.
# `docs/contributing/development.md` has the steps of a release.
name: release

on:
  push:
    tags: ["v*"]
  # Builds everything, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    uses: ./.github/workflows/ci.yml

  functions:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - if: github.ref_type == 'tag'
        run: infra/release.sh check "$GITHUB_REF_NAME"
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: cargo xtask package --samples
      - run: python3 infra/smoke_test.py functions target/package
      - uses: actions/upload-artifact@v4
        with:
          name: package
          path: target/package
          overwrite: true

  command:
    strategy:
      matrix:
        include:
          - { system: linux-x86_64, runner: ubuntu-22.04 }
          - { system: linux-arm64, runner: ubuntu-22.04-arm }
          - { system: macos-arm64, runner: macos-15 }
          - { system: macos-x86_64, runner: macos-15-intel }
          - { system: windows-x86_64, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    needs: functions
    timeout-minutes: 60
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: package
          path: target/package
      - run: cargo xtask package --archive --reuse
      - uses: actions/setup-python@v5
        with:
          python-version: "3.13"
      - run: python infra/smoke_test.py command "target/archive/cdkdctl/cdkdctl${{ runner.os == 'Windows' && '.exe' || '' }}"
      - uses: actions/upload-artifact@v4
        with:
          name: cdkdctl-${{ matrix.system }}
          path: |
            target/cdkdctl-*.tar.gz
            target/npm/*.tgz
          overwrite: true

  publish:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    needs: [tests, command]
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: cdkdctl-*
          path: artifacts
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: infra/release.sh github "$GITHUB_REF_NAME" artifacts

  npm:
    if: github.event_name == 'push'
    runs-on: ubuntu-24.04
    needs: [tests, command]
    timeout-minutes: 10
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: cdkdctl-*
          path: artifacts
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - env:
          NPM_TOKEN: ${{ secrets.NPM_TOKEN }}
          # npm refuses the provenance of a private repository.
          NPM_CONFIG_PROVENANCE: ${{ !github.event.repository.private }}
        run: infra/release.sh npm "$GITHUB_REF_NAME" artifacts
