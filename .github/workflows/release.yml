# Builds the files of a release. A tag vVERSION also uploads them to a draft release. The steps are in scripts/release.sh.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  RUSTUP_TOOLCHAIN: "1.100.1"
  # install.sh and `swarm init ssh://` download programs from this address.
  SWARM_RELEASE_URL: ${{ github.ref_type == 'tag' && format('{0}/{1}/releases/download/{2}', github.server_url, github.repository, github.ref_name) || '' }}

jobs:
  linux:
    strategy:
      fail-fast: false
      matrix:
        architecture: [x86_64, aarch64]
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    env:
      ARCHITECTURE: ${{ matrix.architecture }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@v3
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update
      - run: scripts/release.sh linux "$ARCHITECTURE"
      - uses: actions/upload-artifact@v7
        with:
          name: linux-${{ matrix.architecture }}
          path: |
            target/package/swarm*
            target/package/install.sh
          if-no-files-found: error

  client:
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: aarch64-apple-darwin, runner: macos-15 }
          - { target: x86_64-apple-darwin, runner: macos-15-intel }
          - { target: x86_64-pc-windows-msvc, runner: windows-2025 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    env:
      TARGET: ${{ matrix.target }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --target "$TARGET" --no-self-update
      - run: scripts/release.sh build "$TARGET"
      - uses: actions/upload-artifact@v7
        with:
          name: client-${{ matrix.target }}
          path: target/programs
          if-no-files-found: error

  release:
    needs: [linux, client]
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          pattern: linux-*
          merge-multiple: true
          path: target/package
      - uses: actions/download-artifact@v8
        with:
          pattern: client-*
          merge-multiple: true
          path: target/programs
      - run: |
          scripts/release.sh package aarch64-apple-darwin
          scripts/release.sh package x86_64-apple-darwin
          scripts/release.sh package x86_64-pc-windows-msvc
          scripts/release.sh checksums
      - uses: actions/upload-artifact@v7
        with:
          name: release
          path: target/package
      - if: github.ref_type == 'tag'
        run: scripts/release.sh publish "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
