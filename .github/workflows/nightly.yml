# The long tests, one job per area, and the licence and advisory check.
name: nightly
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        area: [api, cluster, compute, console, identity, migration, network, node, release, simulation, storage]
    runs-on: ubuntu-latest
    container:
      image: rust:1.95-bookworm
      # As in the gate. The release area also starts a Docker daemon, which creates cgroups.
      options: --privileged --init --cgroupns=host
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          # The upgrade test builds the previous release from the history.
          fetch-depth: ${{ matrix.area == 'release' && '0' || '1' }}
      # Restore only: a cache per area would push the gate's cache out of the repository's quota.
      - uses: actions/cache/restore@v4
        with:
          path: |
            ~/.cache/novacron
            /usr/local/cargo/registry
          key: novacron-${{ hashFiles('Cargo.toml', 'Cargo.lock', 'console/package-lock.json', 'setup/node/package-lock.json') }}
          restore-keys: novacron-
      - if: matrix.area == 'release'
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update -qq
      - run: make nightly AREA=${{ matrix.area }}

  audit:
    runs-on: ubuntu-latest
    container: rust:1.95-bookworm
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: make audit
