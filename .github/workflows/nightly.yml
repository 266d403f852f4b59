# Runs each part of `make test-nightly` as a job of its own.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  run:
    strategy:
      fail-fast: false
      matrix:
        part: [push, system, tests, disturbances, visitor, kind, upgrades, machines, why-wireguard, sites-wireguard, simulations, model, conformance, arm64, e2e, egress, kubeadm, migration, laptop, soak, soak-sleeve, soak-wireguard]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The upgrade tests run the code of former releases.
          fetch-depth: 0
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - run: .ci/prepare-runner
      - run: .ci/in-container make test-nightly PARTS=${{ matrix.part }}
