name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["*"]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - run: cargo fmt --all -- --check
      - run: .ci/lint-rust

  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-24.04, macos-15]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install
      - run: cargo test --locked --no-fail-fast

  # Each processor builds its own packages, so that both binaries are profile-guided.
  packages:
    if: github.ref_type == 'tag'
    needs: [lint, test]
    strategy:
      matrix:
        os: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.os }}
    steps:
      - uses: actions/checkout@v5
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install
      - run: rustup component add llvm-tools
      - run: sudo apt-get update && sudo apt-get install --yes kcat
      - run: micromamba create --yes --channel conda-forge --prefix "$PWD/.tools" cargo-deny=0.19.0
      - run: release/build
      - run: release/try
      - run: release/build-image target/dist/ottla-*-linux.tar.gz
      - run: release/homebrew/formula "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY.git" > target/dist/ottla.rb
      - uses: actions/upload-artifact@v6
        with:
          name: ottla-${{ runner.arch }}
          path: |
            target/dist/*
            !target/dist/*-linux/**
