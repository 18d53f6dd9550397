# A tag such as `v1.2.0` makes a release. Each of its archives has the command `cdkdctl` for one system and, in the folder
# `package` beside it, the functions that `cdkdctl install` installs.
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
    # The functions run on Amazon Linux 2023, which has an older glibc than the runners.
    container: amazonlinux:2023
    timeout-minutes: 60
    steps:
      - run: dnf install -y gcc git gzip python3 tar
      - uses: actions/checkout@v4
      - run: |
          curl --fail --silent --show-error https://sh.rustup.rs | sh -s -- -y --default-toolchain none
          echo "$HOME/.cargo/bin" >> "$GITHUB_PATH"
      - run: cargo xtask package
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
      - run: cargo build --profile command --locked --package cdkd-client --bin cdkdctl
      - uses: actions/download-artifact@v4
        with:
          name: package
          path: cdkdctl/package
      - name: make the archive
        env:
          SYSTEM: ${{ matrix.system }}
        run: |
          cp target/command/cdkdctl* cdkdctl/
          rm -f cdkdctl/*.d cdkdctl/*.pdb
          ./cdkdctl/cdkdctl --version
          tar -czf "cdkdctl-$SYSTEM.tar.gz" cdkdctl
      - uses: actions/upload-artifact@v4
        with:
          name: cdkdctl-${{ matrix.system }}
          path: cdkdctl-*.tar.gz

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
