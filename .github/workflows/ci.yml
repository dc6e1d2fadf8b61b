name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
    inputs:
      full:
        description: Run all checks, also those whose subject is unchanged
        type: boolean

permissions:
  contents: read

concurrency:
  group: ci-${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        # A test in xtask/src/test.rs fails unless these are all the suites of .ci/run.
        suite: [lints, standard, extended, budget, faults]
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    # The tests install Debian's packages as root, and mount FUSE and loop devices.
    container:
      image: rust:1.95-bookworm
      options: --init --privileged --volume /dev:/dev
    env:
      # No later build would use the incremental files.
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v6
        with:
          # The history has the base of the selection, and the releases of the upgrade tests.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: .ci/run --suite ${{ matrix.suite }} ${{ inputs.full && '--full' || '' }}
