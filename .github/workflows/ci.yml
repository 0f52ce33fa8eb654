# Runs the gate for every change, and all tests every week and before a release. Publishes the release for a tag such as v1.0.0.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 5 * * 1" # all tests; new vulnerabilities also appear without a commit

permissions:
  contents: read

env:
  GO_VERSION: "1.27" # its newest patch release, which has the security fixes

jobs:
  checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 240
    container: # the tests need Debian 12, root, and their own containerd
      image: debian:12
      options: --privileged --init --volume /tmp
    steps:
      - run: apt-get update && apt-get install --yes --no-install-recommends ca-certificates git make
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade test builds the earlier releases
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
      - uses: actions/setup-node@v5 # for ESLint and the type checker
        with:
          node-version-file: .ci/js/package.json
      - uses: mamba-org/setup-micromamba@v2 # for the tests with Prometheus, SOPS and the newest ansible-core
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run ${{ (github.event_name == 'schedule' || github.ref_type == 'tag') && '--full' || '' }}

  vulnerabilities:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
      - run: scripts/tool govulncheck ./cmd/...

  release:
    if: github.ref_type == 'tag'
    needs: [checks, vulnerabilities]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-go@v6
        with:
          go-version: ${{ env.GO_VERSION }}
          check-latest: true
          cache: false
      - name: Check that the tag is the version of the changelog
        run: test "$(scripts/version)" = "$GITHUB_REF_NAME"
      - run: sudo apt-get update && sudo apt-get install --yes createrepo-c
      - run: make packages
      - name: Publish the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          awk '/^## / {sections++; next} sections == 1' CHANGELOG.md |
            sed -E "s,\]\((docs/|[A-Z]+\.md),]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/\1,g" >"$RUNNER_TEMP/notes.md"
          find dist -maxdepth 1 -type f -exec gh release create "$GITHUB_REF_NAME" --verify-tag --notes-file "$RUNNER_TEMP/notes.md" {} +
