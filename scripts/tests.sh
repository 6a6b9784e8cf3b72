#!/usr/bin/env bash
# How .ci/run and scripts/deep run "go test". Both source this file, and set pipefail.

export SKIFF_TEST_SYNC=1 # see testmode.Quick

# The packages that ran again after a crash of the race detector.
repeated=()

# A line for each package that has passed: its seconds, its name, and "-race" if that was set.
passed=

# causes reads the output of "go test", and prints one line for each failed package:
#
#   PACKAGE crash   the race detector crashed in a synctest bubble (golang/go#78156), and no test failed
#   PACKAGE final   anything else: a failed test, a data race, a panic, or leaked goroutines
causes() {
  awk '
    /--- FAIL: |^WARNING: DATA RACE|^panic: |^fatal error: |\[rapid\] (failed|panic|flaky)/ { final = 1 }
    /^ThreadSanitizer: CHECK failed|^runtime\.\(\*timer\)\.maybeRunChan/ { crash = 1 }
    /^FAIL[ \t]/ { print $2, (crash && !final ? "crash" : "final") }
    /^(ok|FAIL)[ \t]/ { final = crash = 0 }'
}

# attempt runs "go test" once. It sets $failed to the output of causes, and extends $passed.
attempt() {
  local log code=0 race=
  log=$(mktemp)
  go test -count=1 "$@" 2>&1 </dev/null | tee "$log" || code=1
  failed=$(causes <"$log")
  [[ " $* " != *" -race "* ]] || race=-race
  passed+=$(awk -v race="$race" '/^ok[ \t].*[0-9]s$/ { print $3 + 0, $2, race }' "$log")$'\n'
  rm "$log"
  return $code
}

# slowest prints the $1 packages that have taken longest.
slowest() { sort -rn <<<"$passed" | awk -v n="$1" 'NF && NR <= n { printf "%5.0f s  %s %s\n", $1, $2, $3 }'; }

# may_repeat succeeds if all failures of the last attempt are crashes of the race detector.
may_repeat() { ! grep -v ' crash$' <<<"$failed"; }

# repeat runs "go test" with these arguments until it passes, twice at most.
repeat() { attempt "$@" || { may_repeat && attempt "$@"; }; }

# tests FLAG... PACKAGE... runs "go test", and repeats the packages in which the race detector has
# crashed. Each flag must be one word, as in -timeout=20m.
tests() {
  local flags=() failed package
  while [[ ${1-} == -* ]]; do flags+=("$1"); shift; done
  ! attempt "$@" "${flags[@]}" || return 0 # the flags of a test binary must follow the packages
  may_repeat || return 1
  while read -r package _; do
    echo "== again, after a crash of the race detector: $package"
    repeat "$package" "${flags[@]}" || return 1
    repeated+=("$package")
  done <<<"$failed"
}

# gate_race_packages prints the packages that the gate tests with the race detector: the layers below
# the root, and the cluster tests with the most concurrency. scripts/deep tests the others.
gate_race_packages() {
  go list ./internal/{base,rpc,storage,statemachine,consensus,membership,kv,client,node}/... ./internal/testing/clustertest/{consensus,txn}
}

# These tests of the core take five to twenty seconds each with the race detector. The gate runs them
# without it, and scripts/deep with it.
slow_with_race='^Test(ChunksEnd|CrashDuringManifestRotation|FrequentReadsTriggerLevel0Merge|ReclaimingKeepsUpWithAWriter'
slow_with_race+='|GarbageIsReclaimed|DrainedQueueBecomesFast|SessionResultsAreBounded|ClosedLoopRecoversFromStall|HotKeyAboveCapacity'
slow_with_race+='|RoundTrips|FailoverTime|FaultDuringLargeWrites|GracefulStopBetweenRegionsCostsOneElection|AllDisksAreSlow)$'

# The packages of the module "test" that the gate runs. scripts/deep runs the others.
# shellcheck disable=SC2034 # the callers use it
gate_test_packages=(./leveldb ./consumer ./raftboltdb ./released ./keepdata ./monitoring ./loopdisk ./lossfs ./netlab ./process ./proxy ./sandbox)

# The tests that need Chromium or Chrome.
# shellcheck disable=SC2034 # the callers use it
browser_tests='InBrowser$'
