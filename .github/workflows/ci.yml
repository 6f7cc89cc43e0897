# The same make targets as .ci/run. They install the versions in constraints.txt.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  # Debian 12 is the tested platform. As root, the targets install their system packages.
  debian:
    name: make ${{ matrix.target }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        target: [check, test, test-long]
    container:
      image: python:3.14-bookworm
      options: --init --privileged --shm-size 1g  # the cluster tests create network namespaces
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0  # the upgrade test runs the previous release from the history
      - uses: actions/setup-node@v4
        with:
          node-version: "26"
      # In a container, git otherwise rejects the checkout because another user owns it.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make ${{ matrix.target }}

  newest:
    name: make test-newest
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version: "3.15"
      - run: make test-newest

  macos:
    name: demo and make test on ${{ matrix.runner }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        runner: [macos-latest, macos-15-intel]
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      # With the runner's own make, as on a user's Mac. CC=false proves that nothing is compiled.
      - run: CC=false make install
      - name: Start the demo, trade, stop and audit
        timeout-minutes: 5
        run: |
          make run > demo.out &
          demo=$!
          until curl --silent --fail --output /dev/null http://127.0.0.1:9080/health/ready; do kill -0 $demo; sleep 1; done
          .venv/bin/python - <<'END'
          from ordinal import Client

          with Client("http://127.0.0.1:9080", "acme") as acme, Client("http://127.0.0.1:9080", "bolt") as bolt:
              acme.sell("ALFA", 10, "10.50")
              assert bolt.buy("ALFA", 10, "10.50").status == "filled"
          END
          kill $demo
          wait $demo || true  # make reports the signal
          .venv/bin/ordinal audit config/demo.toml
      # With CI=true, a test that lacks a Debian package, such as PostgreSQL, would fail instead of being skipped.
      - run: CI=false make test
      # The long tests that need no system package, and depend most on the operating system.
      - run: >-
          .venv/bin/pytest -m "long and not soak" tests/exchange/decoding/test_forked_encoding.py
          tests/gateway/transport/test_slow_clients.py tests/ordinal/supervisor/test_supervision.py
          tests/ordinal/backup/test_chain.py tests/ordinal/backup/test_daily_job.py tests/ordinal/history/audit/test_workers.py
