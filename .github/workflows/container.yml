name: Run in the development container

on:
  workflow_call:
    inputs:
      name:
        description: Names the job, its cache and its test results
        type: string
        required: true
      command:
        description: The shell command to run
        type: string
        required: true
      privileged:
        description: Allows network namespaces and eBPF programs
        type: boolean
        required: true

permissions:
  contents: read

jobs:
  run:
    name: ${{ inputs.name }}
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # the compatibility tests build the latest release
          persist-credentials: false
      - name: Free disk space for the build cache
        run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet
      - uses: actions/cache@v5 # modules, compiled packages and the pinned tools
        with:
          path: ${{ runner.temp }}/cache
          key: ${{ inputs.name }}-${{ hashFiles('go.sum', 'tools/**', 'test/runtests/gate-tools.txt', '.devcontainer/Dockerfile') }}
          restore-keys: ${{ inputs.name }}-
      - run: docker build -t fingerpost-dev .devcontainer
      - name: Run the checks
        env:
          COMMAND: ${{ inputs.command }}
        run: |
          docker run --rm --init --privileged=${{ inputs.privileged }} -v "$PWD:/src" -v "$RUNNER_TEMP/cache:/cache" \
            -e CI -e XDG_CACHE_HOME=/cache -e GOMODCACHE=/cache/go-mod fingerpost-dev bash -c "$COMMAND"
          sudo chown -R "$USER" "$RUNNER_TEMP/cache"
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: test-results-${{ inputs.name }}
          path: bin/test.json
          if-no-files-found: ignore
