name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: checks-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test: # as an ordinary user, for whom Ubuntu restricts user namespaces
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6 # caches modules and compiled packages
        with:
          go-version: 1.27.x
          check-latest: true
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make test

  gate:
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: unprivileged
            privileged: false
            command: make test
          - name: lint
            privileged: false
            command: go run ./tools/bring -apt lint generate qemu && make -k generate-check lint verify-bpf
          - name: second-tier
            privileged: true
            command: make test-gate
    uses: ./.github/workflows/container.yml
    with:
      name: ${{ matrix.name }}
      privileged: ${{ matrix.privileged }}
      command: ${{ matrix.command }}
