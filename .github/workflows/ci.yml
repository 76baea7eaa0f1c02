# Runs the stages of .ci/run in parallel and builds the image on every pull request. Runs on main fill the caches that pull requests restore.
name: ci

on:
  pull_request:
  push:
    branches: [main]

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    strategy:
      fail-fast: false
      matrix:
        stage: [lint, test, extended]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # As root on Debian, the scripts install the system packages that they need. The speed gate's baseline also
    # assumes this Rust version and C library. --init reaps the processes that tests leave to exit on their own.
    # The memory limit checks that no test depends on it.
    container:
      image: rust:1.100-bookworm
      options: --init --shm-size 1g --memory 14g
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
          rustup component add clippy rustfmt
      - uses: ./.github/actions/set-up
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: ci-${{ matrix.stage }}
          save-if: ${{ github.event_name == 'push' }}
      - name: Cache brokers, clients and tools
        uses: actions/cache@v4
        with:
          path: .cache
          key: tools-${{ matrix.stage }}-${{ runner.arch }}-${{ hashFiles('scripts/**', 'tests/**/go.sum', 'tests/**/package-lock.json', 'tests/**/*.txt') }}
          restore-keys: tools-${{ matrix.stage }}-${{ runner.arch }}-
      - run: .ci/run ${{ matrix.stage }}

  image:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    env:
      COMPOSE_FILE: deploy/compose/compose.yaml
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: docker build -t sizegate .
      - name: Run the Compose demo until its producer is refused
        run: |
          openssl rand -base64 32 > deploy/compose/admin-token
          docker compose up --detach
          timeout 300 sh -c 'until docker compose logs producer | grep "sizegate refused"; do sleep 2; done'
      - if: failure()
        run: docker compose logs --tail 50
