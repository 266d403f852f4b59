# Explores the address ring for longer than each push can wait. A fault is printed with the steps that lead to it.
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
