#!/usr/bin/env bash
# Runs each fuzz target of all packages for DURATION (default 2m):
#
#   scripts/fuzz.sh [DURATION [FLAG OF GO TEST...]]
#   scripts/fuzz.sh 10m -parallel 1
#
# It stops at the first failure. The failing input is saved in testdata/fuzz, so every later
# "go test" runs it.
set -euo pipefail
cd "$(dirname "$0")/.."

duration=${1:-2m}
flags=("${@:2}")

go test -list '^Fuzz' ./... | awk '/^Fuzz/ { f[n++] = $1 } /^ok/ { for (i = 0; i < n; i++) print $2, f[i]; n = 0 }' |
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
