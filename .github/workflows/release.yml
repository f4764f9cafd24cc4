# Builds the files of a release if all tests pass, attaches them to it, and pushes the images and the chart to the repository's registry.
# Each build is a target that also runs on a developer's machine: `make release`.
name: release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
env:
  TAG: ${{ github.ref_name }}
jobs:
  test:
    uses: ./.github/workflows/test.yml
  build:
    needs: test
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # buildah and the tests of the program need the privileges.
    container:
      image: rust:1.100-bookworm
      options: --privileged
    env:
      STORAGE_DRIVER: vfs
    steps:
      - uses: actions/checkout@v4
      - uses: Swatinem/rust-cache@v2
      - run: make release-program release-images
      - uses: actions/upload-artifact@v4
        with:
          name: part-${{ runner.arch }}
          path: target/artifacts
  collect:
    needs: build
    permissions:
      contents: write
      packages: write
    # This runner has buildah and helm.
    runs-on: ubuntu-24.04
    env:
      REGISTRY: ghcr.io/${{ github.repository }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          pattern: part-*
          merge-multiple: true
          path: target/artifacts
      - run: make release-chart release-checksums
      - name: Attach the files to the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release view "$TAG" || gh release create "$TAG" --verify-tag --title "ketcd $TAG" --notes "See docs/upgrades.md before you upgrade."
          gh release upload "$TAG" --clobber target/artifacts/*
      - name: Push the images and the chart
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          make release-push
