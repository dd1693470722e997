# Runs the long tests each night, with a new seed. A release needs a green run.
name: Nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  long:
    runs-on: ubuntu-24.04
    # The long tests mount disks, and create network namespaces, so their container is privileged.
    container:
      image: python:3.15-bookworm
      options: --init --privileged --shm-size=2g
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/run long
