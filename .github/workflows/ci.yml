name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  tests:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: python:3.14-bookworm
      # The simulated hosts need namespaces of their own, and Ray needs shared memory.
      options: --privileged --init --shm-size=4g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run

  slow-tests:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: python:3.14-bookworm
      options: --privileged --init --shm-size=4g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y --no-install-recommends iproute2 munge slurmctld slurmd slurm-client
      - uses: mamba-org/setup-micromamba@v2 # The tests install their object store and Kubernetes' API server with it.
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: make test-slow

env:
  PIP_NO_CACHE_DIR: "1" # A second copy of PyTorch could fill the runner's disk.
