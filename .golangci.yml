version: "2"
run:
  build-tags: [integration, kernels, kind, guest, sim, faults, grpcnotrace]
linters:
  default: none
  enable:
    - errcheck
    - govet
    - ineffassign
    - misspell
    - staticcheck
    - unused
  exclusions:
    # errcheck ignores errors from Close, Flush and printing to a terminal. Any other exclusion is a nolint
    # comment with a reason.
    presets:
      - std-error-handling
formatters:
  enable:
    - gofmt
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
