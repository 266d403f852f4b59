# Publishes a tag such as v0.2.0 with the files of `make release`, and pushes image and chart. CONTRIBUTING.md lists the steps before the tag.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  # A push leaves out the repetitions, so a release needs them on its own commit.
  nightly:
    uses: ./.github/workflows/nightly.yml
  build:
    needs: nightly
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: read
      packages: write
    container:
      image: debian:bookworm
      # Images need a file system that is not an overlay.
      options: --privileged --volume /var/lib/containers
    steps:
      # Without git, the next step gets files but no repository.
      - run: apt-get update -q && apt-get install -q -y --no-install-recommends ca-certificates git make
      - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
        with:
          go-version: stable
          cache: false
      - run: GOBIN=/usr/local/bin go install github.com/anchore/syft/cmd/syft@v1.44.0
      - run: make release ARGS="--tag $GITHUB_REF_NAME"
      - shell: bash
        env:
          TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          install "$(.venv/bin/python -m tests.k8s.binaries helm)" /usr/local/bin/helm
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          make publish REGISTRY="ghcr.io/${GITHUB_REPOSITORY_OWNER,,}"
          cp build/publish/*.{tgz,yaml} build/release
          (cd build/publish && sha256sum -- *.{tgz,yaml}) >>build/release/SHA256SUMS
      - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
        with:
          name: release
          path: build/release
          if-no-files-found: error
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
        with:
          name: release
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --verify-tag --title "weave-net $GITHUB_REF_NAME" --notes-file release-notes.md ./*
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
