name: Scheduled

on:
  schedule:
    - cron: "23 3 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: all
            command: make test-all RACE_AGENTS=1 SEED=new
          - name: kernels
            command: go run ./tools/bring -apt test qemu guest && make test-kernels
          - name: balancer-simulation
            command: go test -tags integration ./agent/internal/balance -v -run 'Generated(Scenarios|RealServers)' -scenarios 1000 -first-seed 9600000 -timeout 1h
          - name: peer-simulation
            command: make sim NODES=1000
          - name: node-simulation
            command: make sim-nodes NODES=1000
    uses: ./.github/workflows/container.yml
    with:
      name: ${{ matrix.name }}
      privileged: true
      command: ${{ matrix.command }}

  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 120 # includes building the images
    strategy:
      fail-fast: false
      matrix:
        group: # see daemonset/e2e/groups.txt
          [smoke, faults, installation, upgrades, rollouts, node-failures, outages, routing, mtls, application, lean, flux, argocd]
        kubernetes: ["1.37"]
        cilium: [""]
        include:
          - {group: smoke, kubernetes: "1.34"}
          - {group: smoke, kubernetes: "1.37", cilium: socket}
          - {group: smoke, kubernetes: "1.37", cilium: packet}
    env:
      KIND_KUBERNETES: ${{ matrix.kubernetes }}
      KIND_NODE_IMAGE: kindest/node:${{ matrix.kubernetes == '1.34' && 'v1.34.3' || 'v1.37.0' }}
      KIND_CILIUM: ${{ matrix.cilium }}
      STOCK_ENVOY: "1"
      GITOPS_REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5 # for the image of the Java client
        if: matrix.group == 'application'
        with:
          distribution: temurin
          java-version: "25"
      - name: Prepare the runner
        run: |
          sudo rm -rf /usr/local/lib/android /usr/share/dotnet
          sudo apt-get update
          sudo apt-get install -y debian-archive-keyring mmdebstrap
      # mmdebstrap needs root, because Ubuntu restricts user namespaces.
      - run: >-
          sudo --preserve-env=KIND_KUBERNETES,KIND_NODE_IMAGE,KIND_CILIUM,STOCK_ENVOY,GITOPS_REPOSITORY,JAVA_HOME
          env "PATH=$PATH" make test-kind GROUP=${{ matrix.group }}

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - run: make fuzz FUZZTIME=3m
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: fuzz-inputs
          path: "**/testdata/fuzz"

  vulncheck:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - run: make vulncheck

  envoy-patch-release:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
      - run: go run ./tools/envoycheck
