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
        part: [tests, disturbances, visitor, kind, upgrades, machines, why-wireguard, simulations, model, conformance, arm64, e2e, egress, kubeadm, migration, laptop, soak, soak-sleeve, soak-wireguard]
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container:
      image: debian:bookworm
      # Tests make network namespaces. Images need a file system that is not an overlay.
      options: --privileged --volume /var/lib/containers --volume /var/lib/containerd --volume /var/tmp
    steps:
      # Without git, the next step gets files but no repository.
      - run: apt-get update -q && apt-get install -q -y --no-install-recommends bzip2 ca-certificates curl git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
        with:
          # The upgrade tests run the code of former releases.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      # podman and the later versions of Python come from conda-forge.
      - if: contains(fromJSON('["tests", "visitor", "kind", "egress", "kubeadm", "migration", "soak", "soak-sleeve", "soak-wireguard"]'), matrix.part)
        working-directory: /tmp
        run: |
          curl -fsSLo micromamba.tar.bz2 https://conda.anaconda.org/conda-forge/linux-64/micromamba-2.3.3-0.tar.bz2
          echo "e7274528ceb9c20d048a428d6c22d7e02e268f8ffb762c4c365422347c8b8ba2  micromamba.tar.bz2" | sha256sum --check
          tar -xjf micromamba.tar.bz2 -C /usr/local bin/micromamba
      - run: make test-nightly PARTS=${{ matrix.part }}
