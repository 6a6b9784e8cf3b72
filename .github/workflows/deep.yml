name: deep
on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:
permissions:
  contents: read
jobs:
  deep:
    runs-on: ubuntu-latest
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # nodes of released states are built from the history
      - uses: actions/setup-go@v6
        with:
          go-version: "1.27" # the latest patch release; go.mod would select exactly 1.27.0
          check-latest: true
      - uses: actions/setup-node@v6
        with:
          node-version: "26"
      - run: sudo env "PATH=$PATH" "HOME=$HOME" scripts/deep # network namespaces and mounts need root
