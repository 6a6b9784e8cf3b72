package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
)

// goal is how many times as fast as the fastest peer Skiff should be in each cell.
const goal = 2

// peersOf returns the systems that are called in the same way as one of Skiff's, and that promise the same in a row.
//
// The gets of NATS may be stale, and its batches are not atomic. The gets of raft-wal rely on VerifyLeader, which can succeed on a leader
// that has been replaced (docs/internals/upstream.md).
func peersOf(system, row string) []string {
	put, batch, stale := strings.HasPrefix(row, "put"), strings.HasPrefix(row, "batch"), row == "stale get"
	switch {
	case system == "skiff-dial" && (put || stale):
		return []string{"etcd", "nats"}
	case system == "skiff-dial":
		return []string{"etcd"}
	case system == "skiff" && (put || batch || stale):
		return []string{"dragonboat", "raft-wal"}
	case system == "skiff":
		return []string{"dragonboat"}
	}
	return nil
}

// printRatios prints for each cell of Skiff how many times as fast it is as the fastest peer, and whether that misses the goal.
func printRatios(t io.Writer, r results) {
	header := "\nratio of\tto\trow\tclients\tratio\t\t\n"
	for _, ours := range inOrder(r.Cells) {
		var best cell
		for _, c := range r.Cells {
			if c.Row == ours.Row && c.Clients == ours.Clients && c.OpsPerSecond > best.OpsPerSecond && slices.Contains(peersOf(ours.System, ours.Row), c.System) {
				best = c
			}
		}
		if best.System == "" {
			continue
		}
		ratio, verdict := ours.OpsPerSecond/best.OpsPerSecond, ""
		if ratio < goal {
			verdict = fmt.Sprint("below ", goal)
		}
		fmt.Fprintf(t, "%s%s\t%s\t%s\t%d\t%.2f\t%s\t\n", header, ours.System, best.System, ours.Row, ours.Clients, ratio, verdict)
		header = ""
	}
}
