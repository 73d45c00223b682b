# For a tag such as v0.5.0: builds the static program once for each kind of processor, packs it in three ways, tries
# each, and drafts a release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    # By its name, bash gets `-o pipefail`.
    shell: bash

jobs:
  build:
    # No cross build: the training and the trials need the real processor.
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          version=$(cargo pkgid --locked --package raftyard | sed 's/.*[#@]//')
          if [ "$GITHUB_REF_NAME" != "v$version" ]; then
            echo "The tag is $GITHUB_REF_NAME, but Cargo.toml has the version $version."
            exit 1
          fi
          echo "VERSION=$version" >>"$GITHUB_ENV"
      - name: Archive
        run: |
          rustup component add llvm-tools
          WANTED=debootstrap scripts/setup
          make dist PGO=yes CARGO_FLAGS=--locked
          sudo tests/dist.sh target/dist/*.tar.gz
      - name: Debian package
        run: |
          make deb BUILT=target/release/raftyard DEB_DIR=target/dist
          sudo apt-get install -y ./target/dist/*.deb
          raftyard playground --load 10000 --exit
      - name: Image
        run: |
          mkdir target/files
          tar -xzf target/dist/*.tar.gz -C target/files --strip-components 1
          docker build -f etc/Containerfile --build-context files=target/files -t "raftyard:$VERSION" .
          docker run --rm "raftyard:$VERSION" playground --load 10000 --exit
          docker save "raftyard:$VERSION" | gzip >"target/dist/raftyard-$VERSION-$(uname -m)-image.tgz"
      - name: Checksums
        working-directory: target/dist
        run: for file in *.deb *.tgz; do sha256sum "$file" >"$file.sha256"; done
      - uses: actions/upload-artifact@v4
        with:
          name: dist-${{ matrix.runner }}
          path: target/dist
          if-no-files-found: error

  # Only this job may write to the repository, and it runs no code of the dependencies.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes 'CHANGELOG.md lists the changes.' ./*
