# Tries cdkd in an AWS account that has nothing of it, and removes it again. `docs/getting-started/install.md` describes the role.
name: verify

on:
  workflow_dispatch:
    inputs:
      role:
        description: The ARN of an administrator role in a sandbox account, which allows sessions of three hours
        required: true
        type: string
      region:
        description: The region, such as eu-west-1
        required: true
        type: string

permissions:
  contents: read

jobs:
  # The build has a job of its own, so that it uses up no session, and so that no dependency's build script can assume the role.
  package:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: infra/verify.sh package
      - uses: actions/upload-artifact@v4
        with:
          name: cdkdctl
          path: target/cdkdctl-*.tar.gz
          if-no-files-found: error
          overwrite: true

  verify:
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: cdkdctl
          path: target/archive
      - run: tar -xzf cdkdctl-*.tar.gz
        working-directory: target/archive
      - uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ inputs.role }}
          aws-region: ${{ inputs.region }}
          role-duration-seconds: 10800
      # `cdkdctl verify` estimates 48 minutes. The step ends before its session does.
      - run: infra/verify.sh verify "$GITHUB_RUN_ID"
        timeout-minutes: 165
      - if: always()
        uses: actions/upload-artifact@v4
        with:
          name: report-${{ github.run_attempt }}
          path: cdkd-verify.md

  # GitHub ends the steps of a cancelled job after five minutes. A job of its own has time and a new session, also if the runner is lost.
  uninstall:
    needs: [package, verify]
    if: always() && needs.package.result == 'success'
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: cdkdctl
          path: target/archive
      - run: tar -xzf cdkdctl-*.tar.gz
        working-directory: target/archive
      - uses: aws-actions/configure-aws-credentials@v4
        with:
          role-to-assume: ${{ inputs.role }}
          aws-region: ${{ inputs.region }}
          role-duration-seconds: 10800
      - run: infra/verify.sh uninstall "$GITHUB_RUN_ID"
