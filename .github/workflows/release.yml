# A tag such as `v1.2.3` runs `make dist` and checks its files on amd64 and arm64, pushes the image and the chart to
# the repository's container registry, and attaches all files to a draft release for a maintainer to publish.
name: release

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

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

  dist:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v5
        with:
          # `make check-kubernetes` reads the previous release's chart from the history.
          fetch-depth: 0
          persist-credentials: false
      - name: Check that the tag matches the version
        run: grep -qxF "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Install the tools
        run: |
          rustup toolchain install 1.100 --profile minimal
          rustup default 1.100
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends buildah uidmap
      - uses: ./.github/actions/set-up
      - uses: azure/setup-helm@v4
      # Image names must be in lower case.
      - run: IMAGE_REPOSITORY="ghcr.io/${GITHUB_REPOSITORY,,}" make dist
      # The ci workflow covers the Dockerfile and the Compose file.
      - run: sudo env "PATH=$PATH" CONTAINER_ENGINE=podman scripts/release/check-containers.sh image package
      # The chart and the sidecar example are the same on both architectures.
      - if: runner.arch == 'X64'
        run: sudo env "PATH=$PATH" make check-kubernetes
      - uses: actions/upload-artifact@v5
        with:
          name: dist-${{ matrix.runner }}
          path: dist
          if-no-files-found: error

  release:
    needs: [advisories, dist]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v6
        with: {pattern: "dist-*", path: artifacts}
      - name: Merge the files of both architectures
        run: |
          mkdir dist
          for artifact in artifacts/*; do
            (cd "$artifact" && sha256sum --check SHA256SUMS)
            cp "$artifact"/sizegate* dist
          done
          cd dist
          sha256sum sizegate* >SHA256SUMS
      - name: Push the image
        run: |
          buildah login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          buildah manifest create release
          for archive in dist/*.oci.tar; do buildah manifest add release "oci-archive:$archive"; done
          buildah manifest push --all release "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${GITHUB_REF_NAME#v}"
      - name: Push the chart
        run: |
          helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          helm push dist/sizegate-*.tgz "oci://ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts"
      - name: Create a draft release
        run: |
          scripts/release/notes.sh >"$RUNNER_TEMP/notes.md"
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes-file "$RUNNER_TEMP/notes.md" dist/*
