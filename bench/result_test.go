package main

import (
	"strings"
	"testing"
)

func TestMedians(t *testing.T) {
	got := medians([][]cell{
		{{System: "a", Row: "r", Clients: 1, OpsPerSecond: 3, PeakRSSBytes: 1}, {System: "a", Row: "r", Clients: 2, OpsPerSecond: 7}},
		{{System: "a", Row: "r", Clients: 1, OpsPerSecond: 1, PeakRSSBytes: 9, Errors: 1, LastError: "x"}},
		{{System: "a", Row: "r", Clients: 1, OpsPerSecond: 2, Errors: 1}},
	})
	want := []cell{
		{System: "a", Row: "r", Clients: 1, OpsPerSecond: 2, PeakRSSBytes: 9, Errors: 2, LastError: "x"},
		{System: "a", Row: "r", Clients: 2, OpsPerSecond: 7},
	}
	if len(got) != 2 || got[0] != want[0] || got[1] != want[1] {
		t.Errorf("%+v, want %+v", got, want)
	}
}

// Each cell of Skiff is compared with the fastest peer that is called in the same way and promises the same, if one was measured.
func TestRatios(t *testing.T) {
	var cells []cell
	for _, row := range []string{"get, leader", "put, leader"} {
		for system, ops := range map[string]float64{"skiff": 600, "dragonboat": 200, "raft-wal": 400, "etcd": 100, "nats": 250, "goleveldb": 900} {
			cells = append(cells, cell{System: system, Row: row, Clients: 1, OpsPerSecond: ops})
		}
		cells = append(cells, cell{System: "skiff-dial", Row: row, Clients: 1, OpsPerSecond: 500}, cell{System: "skiff", Row: row, Clients: 16, OpsPerSecond: 1})
	}
	var out strings.Builder
	printRatios(&out, results{Cells: cells})
	lines := strings.Split(strings.TrimSpace(out.String()), "\n")
	want := []string{
		"skiff\tdragonboat\tget, leader\t1\t3.00",
		"skiff-dial\tetcd\tget, leader\t1\t5.00",
		"skiff\traft-wal\tput, leader\t1\t1.50\tbelow 2",
		"skiff-dial\tnats\tput, leader\t1\t2.00",
	}
	if len(lines) != 1+len(want) {
		t.Fatalf("%q", lines)
	}
	for i, w := range want {
		if got := strings.TrimSpace(lines[i+1]); got != w {
			t.Errorf("%q, want %q", got, w)
		}
	}
}

// Results of runs before p99.9, pauses and some rows existed are printed, each row in one piece.
func TestOlderResults(t *testing.T) {
	var out strings.Builder
	err := printTables(&out, results{Cells: []cell{
		{System: "skiff", Row: "dropped", Clients: 1}, {System: "skiff", Row: "gone", Clients: 1}, {System: "skiff", Row: "put, leader", Clients: 1},
		{System: "etcd", Row: "dropped", Clients: 1}, {System: "etcd", Row: "gone", Clients: 1}, {System: "etcd", Row: "put, leader", Clients: 1},
	}})
	if err != nil || strings.Count(out.String(), "clients") != 3 || strings.Contains(out.String(), "Pauses") {
		t.Errorf("%v\n%s", err, out.String())
	}
}
