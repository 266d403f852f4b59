# Runs .ci/run on a fresh Debian 12, as root. Its output ends with a summary.
name: ci
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true
jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # Lint and the upgrade tests need the commits of releases.
          fetch-depth: 0
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - run: .ci/prepare-runner
      - run: .ci/in-container .ci/run
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        if: failure()
        with:
          name: logs
          path: |
            build/ci
            build/conformance
            build/disturbances
  # As a user of Docker, with the official base images and kind's official node image.
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - run: go -C tests/kind/tools install tool
      - run: make demo
      - run: make kind && make kind
      - run: |
          export KUBECONFIG=build/kind/weave-net/kubeconfig
          kubectl -n shop exec deploy/web -- get db
          kubectl -n shop exec deploy/guest -- get db 2>&1 | grep 'timed out'
      - run: make kind-down
  # `kubectl weave`, installed as its users do, with a real kubectl.
  plugin:
    strategy:
      fail-fast: false
      matrix:
        system: [macos-15, windows-2025]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 20
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The version of a build counts the commits.
          fetch-depth: 0
      - run: command -v kubectl || brew install kubernetes-cli
      - run: pipx install --python 3.15 --fetch-missing-python .
      - run: kubectl weave --version
      # The package has no fakes, so the tests get an editable install. conftest.py needs Linux.
      - run: |
          pipx run uv venv --seed build/venv
          # shellcheck disable=SC1090
          source build/venv/*/activate
          python -m pip install --editable . pytest pytest-asyncio pytest-timeout
          python -m pytest --noconftest cli/tests/test_kubectl.py
