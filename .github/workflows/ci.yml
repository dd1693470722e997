# All checks are in .ci/run, so that they run the same way anywhere.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

jobs:
  checks:
    strategy:
      fail-fast: false
      matrix:
        stages: [checks cross, sanitizers, suite]
    runs-on: ubuntu-24.04
    # Debian has every program that the tests use. --init collects the orphans of killed replicas.
    container:
      image: python:3.15-bookworm
      options: --init --shm-size=2g
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run ${{ matrix.stages }}
