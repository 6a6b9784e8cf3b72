name: gate
on:
  push:
  pull_request:
permissions:
  contents: read
jobs:
  gate:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # nodes of released states are built from the history
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # the latest patch release; go.mod would select exactly 1.27.0
          check-latest: true
      - run: sudo env CI=true "PATH=$PATH" "HOME=$HOME" .ci/run # network namespaces and mounts need root
  readme: # README's two commands, as a user runs them
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27"
          check-latest: true
      - run: go run ./cmd/skiff demo </dev/null
      - run: go test ./...
