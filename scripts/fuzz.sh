#!/usr/bin/env bash
# Runs each fuzz target of all packages for DURATION (default 2m):
#
#   scripts/fuzz.sh [DURATION [FLAG OF GO TEST...]]
#   scripts/fuzz.sh 10m -parallel 1
#
# With EVERY=N it runs only every Nth target, and SEED decides which.
#
# It stops at the first failure. The failing input is saved in testdata/fuzz, so every later
# "go test" runs it.
set -euo pipefail
cd "$(dirname "$0")/.."

duration=${1:-2m}
flags=("${@:2}")

# targets prints each fuzz target with its package. "go test -list" would link every test binary.
targets() {
  go list -f '{{.ImportPath}} {{.Dir}}' ./... | while read -r package dir; do
    find "$dir" -maxdepth 1 -name '*_test.go' -exec sed -n "s|^func \(Fuzz[^(]*\)(.*|$package \1|p" {} + | sort
  done
}

targets | awk -v every="${EVERY:-1}" -v seed="${SEED:-0}" '(NR + seed) % every == 0' |
  while read -r package target; do
    # By default, Go spends up to a minute minimizing each input that merely adds coverage.
    if out=$(go test -run '^$' -fuzz "^$target\$" -fuzztime "$duration" -fuzzminimizetime 2s "${flags[@]}" "$package" 2>&1 </dev/null); then
      echo "$package $target: $(grep '^fuzz: elapsed' <<<"$out" | tail -n 1)"
    elif grep -q 'context deadline exceeded' <<<"$out" && ! grep -q 'Failing input' <<<"$out"; then
      # Go sometimes reports the end of -fuzztime as a failure (golang/go issue 48591).
      echo "$package $target: $(grep '^fuzz: elapsed' <<<"$out" | tail -n 1), nothing found"
    else
      echo "$out"
      exit 1
    fi
  done
