# A tag such as `v1.2.0` makes a release. Each of its archives has the command `cdkdctl` for one system and, in the folder
# `package` beside it, the functions that `cdkdctl install` installs. The npm packages have the same contents.
name: release

on:
  push:
    tags: ["v*"]
  # Builds everything, and publishes nothing.
  workflow_dispatch:

permissions:
  contents: read

jobs:
  functions:
    runs-on: ubuntu-24.04-arm
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: cargo xtask package --samples
      - uses: actions/upload-artifact@v4
        with:
          name: package
          path: target/package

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
      - run: target/archive/cdkdctl/cdkdctl --version
      - uses: actions/upload-artifact@v4
        with:
          name: cdkdctl-${{ matrix.system }}
          path: |
            target/cdkdctl-*.tar.gz
            target/npm/*.tgz

  publish:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    needs: command
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: cdkdctl-*
          merge-multiple: true
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum cdkdctl-*.tar.gz > SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --generate-notes cdkdctl-*.tar.gz SHA256SUMS

  npm:
    if: github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    needs: command
    timeout-minutes: 10
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          pattern: cdkdctl-*
      - uses: actions/setup-node@v4
        with:
          node-version: 24
      # npm has to trust this workflow as the publisher of each package. The launcher comes last, because it needs the others.
      - run: |
          for tarball in ./*/npm/cdkdctl-{darwin,linux,win32}-*.tgz ./cdkdctl-linux-x86_64/npm/cdkdctl-{functions-,[0-9]}*.tgz; do
            npm publish "$tarball"
          done
