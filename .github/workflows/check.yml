# Checks each pull request, and each commit on main, as `.ci/run` does on any machine.
name: check

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: check-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      # A newer compiler has other lints and other counts of instructions.
      - name: Rust, in the version of the recorded counts
        run: |
          version=$(sed -nE 's/^build: .*rustc ([0-9.]+),.*/\1/p' benches/instructions.txt)
          rustup toolchain install "$version" --profile minimal --component clippy,rustfmt
          rustup default "$version"
      # As root, so that no test with namespaces or small disks is skipped. conda brings a built RocksDB.
      - name: Check
        run: sudo env "PATH=$PATH:$CONDA/condabin" "HOME=$HOME" CI=true .ci/run
