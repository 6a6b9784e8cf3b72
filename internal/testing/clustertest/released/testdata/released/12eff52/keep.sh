#!/bin/bash
# keep.sh SKIFF DIRECTORY has made the archives in this directory, with the command of commit 12eff52.
# They are never made again.
#
#   wal, bolt  a cluster of one node, for each log store; that of bolt was killed after its second start
#   cluster    three nodes; the last one stopped before the others wrote more
#   crashed    three nodes, killed as soon as a write was acknowledged, which the followers have not applied
#
# NAME.jsonl has the records of a cluster, with their versions.
set -eu
skiff=$1
mkdir -p "$2"
cd "$2"

address() { echo "/ip4/127.0.0.1/tcp/2749$1"; }

# start CLUSTER NODE... starts nodes, which are directories named by the last digit of their ports.
start() {
	cluster=$1
	shift
	for node; do
		peers=
		for peer; do [ "$peer" = "$node" ] || peers="$peers --peer $(address "$peer")"; done
		store=bolt
		case $node in 0 | 3) store=wal ;; esac
		"$skiff" serve "$(address "$node")" --dir "$cluster/$node" --log-store $store $peers 2>"$node.log" &
		eval "pid$node=$!"
	done
	SKIFF_NODES=$(address "$1")
	export SKIFF_NODES
	for node; do until grep -q ^ready "$node.log"; do sleep 0.1; done; done
}

stop() { # SIGNAL NODE...
	signal=$1
	shift
	pids=
	for node; do eval "pids=\"\$pids \$pid$node\""; done
	kill "-$signal" $pids
	wait $pids || true
}

fill() {
	for i in $(seq 10 49); do echo "put record/$i $i$(printf "%0${i}d" 0)"; done | "$skiff" batch
	"$skiff" del record/20 record/30
	"$skiff" put record/40 again
	"$skiff" txn 'if record/42 present' 'put done 1'
	"$skiff" txn 'if record/42 absent' 'del record/42' || true # a conflict
	"$skiff" append log/ first
	"$skiff" append log/ second
}

records() { # CLUSTER
	"$skiff" scan --keys-only -o raw | while read -r key; do "$skiff" get "$key" --versions -o jsonl; done >"$1.jsonl"
}

pack() { # CLUSTER
	cp -a --sparse=always "$1" packed # log segments are mostly empty
	tar -C packed --sparse --exclude LOCK -czf "$1.tar.gz" .
	rm -r packed
}

start wal 3
fill
records wal
stop TERM 3
pack wal

start bolt 4
fill
records bolt
stop TERM 4
start bolt 4
stop KILL 4
pack bolt

start cluster 0 1 2
fill
sleep 1 # until all nodes have applied everything
stop TERM 2
"$skiff" put later 1
"$skiff" append log/ third
records cluster
stop TERM 0 1
pack cluster

start crashed 5 6 7
fill
"$skiff" put last 1
stop KILL 5 6 7
pack crashed
start crashed 5 6 7
records crashed
stop TERM 5 6 7
