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
          go-version: 1.26.x
          check-latest: true
      - run: make test

  container:
    name: ${{ matrix.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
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
          - name: e2e
            privileged: true
            command: go run ./tools/bring -apt kernel && make test-all PKG=./test/e2e/...
          - name: packages
            privileged: true
            command: >-
              go run ./tools/bring -apt kernel &&
              make test-all PKG="$(go list -tags integration ./... | grep -v /test/e2e | xargs)"
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
          persist-credentials: false
      - name: Free disk space for the build cache
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: actions/cache@v5 # modules, compiled packages and the pinned tools
        with:
          path: ${{ runner.temp }}/cache
          key: ${{ matrix.name }}-${{ hashFiles('go.sum', 'tools/**', '.devcontainer/Dockerfile') }}
          restore-keys: ${{ matrix.name }}-
      - run: docker build -t fingerpost-dev .devcontainer
      - name: Run the checks
        env:
          COMMAND: ${{ matrix.command }}
        run: |
          docker run --rm --init --privileged=${{ matrix.privileged }} -v "$PWD:/src" -v "$RUNNER_TEMP/cache:/cache" \
            -e CI -e XDG_CACHE_HOME=/cache -e GOMODCACHE=/cache/go-mod fingerpost-dev bash -c "$COMMAND"
          sudo chown -R "$USER" "$RUNNER_TEMP/cache"
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: test-results-${{ matrix.name }}
          path: bin/test.json
          if-no-files-found: ignore
