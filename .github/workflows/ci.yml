# Calls the scripts that also run on a developer's machine. docs/testing.md describes them.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  # The full run. An advisory can also appear without a change of the code.
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  checks:
    name: ${{ matrix.part }}
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        part:
          - ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'full' || 'all' }}
          - advisories
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      # The tests need root, for network namespaces and Docker.
      - run: |
          sudo git config --system safe.directory "$PWD"
          sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run "$PART"
        env:
          PART: ${{ matrix.part }}
          # The machine is thrown away, so a copy of the builds would only fill its disk. This turns the copy off.
          CARGO_TARGET_DIR: target
