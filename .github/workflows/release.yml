name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  ci:
    uses: ./.github/workflows/ci.yml

  full-suite:
    uses: ./.github/workflows/scheduled.yml

  publish:
    needs: [ci, full-suite]
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    permissions:
      contents: write # the GitHub release
      packages: write # the image and the chart
      id-token: write # keyless signing
    env:
      VERSION: ${{ github.ref_name }}
      REPOSITORY: ${{ github.server_url }}/${{ github.repository }}
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: 1.27.x
          check-latest: true
          cache: false # signed binaries must not come from another workflow's cache
      - uses: sigstore/cosign-installer@v4.1.2
      - name: Set the registry paths, which must be lowercase
        run: |
          echo "IMAGE=ghcr.io/${GITHUB_REPOSITORY,,}" >>"$GITHUB_ENV"
          echo "CHARTS=ghcr.io/${GITHUB_REPOSITORY_OWNER,,}/charts" >>"$GITHUB_ENV"
      - run: make vulncheck release
      - name: Publish and sign
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          HELM_REGISTRY_CONFIG=$HOME/.docker/config.json make publish
