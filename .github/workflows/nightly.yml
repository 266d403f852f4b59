# Checks that take longer than each push can wait: the states of the address ring, and a cluster with the WireGuard of the kernel.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  explore-ipam:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: debian:bookworm
    steps:
      # Without git, the next step gets files but no repository.
      - run: apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make explore-ipam MINUTES=30
      - run: scripts/install-debian-packages model
      - run: make model MILLIONS=20
  encrypted-cluster:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container:
      image: debian:bookworm
      # The file server of the virtual machine needs it.
      options: --privileged
    steps:
      - run: apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make test-debian-cluster
