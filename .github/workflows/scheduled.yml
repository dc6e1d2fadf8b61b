name: Scheduled

on:
  schedule:
    - cron: "23 2 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    uses: ./.github/workflows/ci.yml
    with:
      full: true

  slow:
    strategy:
      fail-fast: false
      matrix:
        # A job on a hosted runner may take at most six hours.
        shard: [1, 2, 3, 4]
    runs-on: ${{ vars.TEST_RUNNER || 'ubuntu-24.04' }}
    container:
      image: rust:1.95-bookworm
      options: --init --privileged --volume /dev:/dev
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: cargo xtask test --slow --shard ${{ matrix.shard }}/${{ strategy.job-total }}

  # Not in CI, where a new advisory would fail an unrelated change.
  advisories:
    runs-on: ubuntu-24.04
    container: rust:1.95-bookworm
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: ./.github/actions/set-up
      - run: cargo xtask advisories
