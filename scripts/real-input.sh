#!/usr/bin/env bash
# Loads a Debian package index into a cluster of three processes through a follower. It kills the
# leader with SIGKILL during the load, and restarts it. It then verifies every stanza byte for byte
# through each node, and compares the checksums of the replicas. Finally it repeats the load during
# a rolling restart with SIGTERM. No load may fail.
#
#   scripts/real-input.sh [STANZAS]     (default: all of them)
#
# It uses the index that SKIFF_INDEX names, or else the machine's own (after "apt-get update").
# Without an index, it generates stanzas.
set -euo pipefail
cd "$(dirname "$0")/.."

stanzas=${1:-0}
work=$(mktemp -d)
pids=()
cleanup() {
  for pid in "${pids[@]}"; do kill -9 "$pid" 2>/dev/null || true; done
  [ ${#pids[@]} = 0 ] || wait "${pids[@]}" 2>/dev/null || true
  rm -rf "$work"
}
trap cleanup EXIT
fail() {
  echo "real-input: $*" >&2
  tail -n 5 "$work"/n*.log >&2 || true
  exit 1
}

index() {
  local list
  # shellcheck disable=SC2012 # find cannot sort by size
  list=${SKIFF_INDEX:-$(ls -S /var/lib/apt/lists/*_Packages* 2>/dev/null | head -n 1 || true)}
  if [ -z "$list" ]; then
    echo "no package index here, making stanzas up" >&2
    awk 'BEGIN { for (i = 0; i < 5000; i++) printf "Package: made-up-%d\nVersion: 1.%d\nDescription: stanza %d\n it has a second line\n\n", i, i, i }'
  elif [ -x /usr/lib/apt/apt-helper ]; then
    echo "index: $list" >&2
    /usr/lib/apt/apt-helper cat-file "$list"
  else
    echo "index: $list" >&2
    cat "$list"
  fi
}

go build -o "$work/skiff" ./cmd/skiff
go build -o "$work/debindex" ./examples/debindex
index >"$work/all"
awk -v n="$stanzas" 'BEGIN { RS = ""; ORS = "\n\n" } n == 0 || NR <= n' "$work/all" >"$work/Packages"
"$work/debindex" convert <"$work/Packages" >"$work/packages.jsonl"
total=$(wc -l <"$work/packages.jsonl")
echo "$total stanzas, $(wc -c <"$work/packages.jsonl") bytes as JSONL"

# Stay below the range of internal/rpc/freeport, or a test could take a port while its node is down.
base=$((6000 + RANDOM % 5000))
addrs=()
for i in 0 1 2; do addrs+=("/ip4/127.0.0.1/tcp/$((base + i))"); done
starts=(0 0 0)
serve() { # number
  local peers=() j
  for j in 0 1 2; do [ "$j" = "$1" ] || peers+=(--peer "${addrs[$j]}"); done
  touch "$work/n$1.log" # ready may read it before the process below has opened it
  starts[$1]=$((starts[$1] + 1))
  "$work/skiff" serve "${addrs[$1]}" --dir "$work/n$1" "${peers[@]}" >>"$work/n$1.log" 2>&1 &
  pids[$1]=$!
}
ready() { # number
  # Pipe through cat: when writing to /dev/null, grep exits at the first match, ignoring -m.
  timeout 60 grep -m "${starts[$1]}" '^ready' <(tail -n +1 -f "$work/n$1.log" --pid=$$) | cat >/dev/null || fail "node $1 did not get ready"
}
leader() { # asks the given nodes, and prints the leader's number
  local a
  a=$("$work/skiff" leader --node "$1" --timeout 30s -o raw) || fail "no leader"
  for i in 0 1 2; do [ "${addrs[$i]}" != "$a" ] || echo "$i"; done
}
all=$(IFS=,; echo "${addrs[*]}")

for i in 0 1 2; do serve "$i"; done
for i in 0 1 2; do ready "$i"; done
l=$(leader "$all")
f=$(((l + 1) % 3))
echo "leader is node $l, loading through node $f"

# Use many small batches, so that the load lasts long enough to kill the leader during it.
start=$(date +%s%N)
"$work/skiff" load "$work/packages.jsonl" --node "${addrs[$f]}" --batch "$((total / 2000 + 1))" --parallel 1 --resume "$work/resume" --timeout 60s 2>"$work/load.log" &
load=$!
# Wait until the follower has applied a third of the records.
while kill -0 "$load" 2>/dev/null; do
  n=$("$work/skiff" scan --node "${addrs[$f]}" --consistency stale --keys-only -o raw 2>/dev/null | wc -l)
  [ "$n" -lt $((total / 3)) ] || break
done
kill -0 "$load" 2>/dev/null || fail "the load was over before the leader could be killed: $(cat "$work/load.log")"
kill -9 "${pids[$l]}"
wait "${pids[$l]}" 2>/dev/null || true
echo "killed the leader after $n of $total"
wait "$load" || fail "load failed: $(cat "$work/load.log")"
echo "loaded in $((($(date +%s%N) - start) / 1000000)) ms: $(tail -n 1 "$work/load.log")"
serve "$l"
ready "$l"
"$work/debindex" verify "${addrs[@]}" <"$work/Packages" || fail "not all is there"
"$work/skiff" checksum --node "$all" --timeout 30s || fail "the states differ"

touch "$work/restarting"
(
  rounds=0
  while [ -e "$work/restarting" ]; do
    "$work/skiff" load "$work/packages.jsonl" --node "$all" --batch 20 --timeout 30s 2>"$work/load.log" || exit 1
    rounds=$((rounds + 1))
  done
  echo "loaded $rounds times during the restarts"
) &
load=$!
for i in 0 1 2; do
  kill "${pids[$i]}"
  wait "${pids[$i]}" || fail "node $i did not stop cleanly"
  serve "$i"
  ready "$i"
done
rm "$work/restarting"
wait "$load" || fail "a load failed during the restarts: $(cat "$work/load.log")"
"$work/debindex" verify "${addrs[@]}" <"$work/Packages" || fail "not all is there"
"$work/skiff" checksum --node "$all" --timeout 30s || fail "the states differ"

for i in 0 1 2; do
  kill "${pids[$i]}"
  wait "${pids[$i]}" || fail "node $i did not stop cleanly"
done
pids=()
echo "real-input: ok"
