# Checks the dependencies' advisories and runs `make stress` with new seeds every week. The summary at the end of the stress
# log names the seed of each step.
name: stress

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal && rustup default 1.100
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: scripts/supply-chain.sh --advisories

  stress:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The environment is that of ci.yml, whose caches this workflow restores.
    container:
      image: rust:1.100-bookworm
      # The `distance` benchmark joins two network namespaces with TUN devices.
      options: --init --shm-size 1g --device /dev/net/tun --cap-add NET_ADMIN --cap-add SYS_ADMIN
    env:
      CARGO_INCREMENTAL: "0"
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install the toolchains
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update
          apt-get install -y --no-install-recommends zstd
      - uses: ./.github/actions/set-up
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: ci-extended
          save-if: false
      - name: Cache brokers, clients and tools
        uses: actions/cache/restore@v4
        with:
          path: .cache
          key: tools-extended-${{ runner.arch }}-${{ hashFiles('scripts/**', 'tests/**/go.sum', 'tests/**/package-lock.json', 'tests/**/*.txt') }}
          restore-keys: tools-extended-${{ runner.arch }}-
      - run: make stress
