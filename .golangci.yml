version: "2"
run:
  build-tags: [kernels, guest, grpcnotrace]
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
    # errcheck does not ask for the error of a Close, of a Flush or of
    # printing to a terminal. Nothing else is let through, here or by comment.
    presets:
      - std-error-handling
formatters:
  enable:
    - gofmt
issues:
  max-issues-per-linter: 0
  max-same-issues: 0
