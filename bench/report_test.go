package main

import (
	"slices"
	"strings"
	"testing"
)

// steadyCase returns a case of six rounds, in which each system has a constant rate.
func steadyCase(workload string, rates map[string]float64) caseResult {
	c := caseResult{benchCase: benchCase{workload, 1}}
	for name, rate := range rates {
		c.Systems = append(c.Systems, measurement{System: name, Rates: slices.Repeat([]float64{rate}, 6), Ops: 1, Seconds: 1})
	}
	return c
}

func sampleResults() results {
	rates := map[string]float64{
		"skiff":      6000,
		"control":    5000,
		"dragonboat": 2000,
		"raft":       8000,
		"skiff-dial": 500,
		"etcd":       100,
		"nats":       200,
		"baseline":   7500,
	}
	return results{Runs: []runInfo{{Part: "throughput"}}, Throughput: &throughputResult{
		Baseline: "abc",
		Cases:    []caseResult{steadyCase("get, leader", rates), steadyCase("put, leader", rates)},
	}}
}

func TestFastestPeerHasTheSameGuarantee(t *testing.T) {
	rates := map[string]float64{"skiff": 6, "dragonboat": 2, "raft": 4, "goleveldb": 9, "skiff-dial": 5, "etcd": 1, "nats": 2}
	for workload, want := range map[string][2]string{
		"stale get":                 {"raft", "nats"},
		"get, leader":               {"dragonboat", "etcd"},
		"gets with 5% puts, leader": {"dragonboat", "etcd"},
		"put, leader":               {"raft", "nats"},
		"batch of 100, leader":      {"raft", "etcd"},
	} {
		for i, ours := range []string{"skiff", "skiff-dial"} {
			if got, _ := steadyCase(workload, rates).fastestPeer(ours); got != want[i] {
				t.Errorf("%s of %s: %q, want %q", workload, ours, got, want[i])
			}
		}
	}
}

func TestPlainRatioOfEqualSystems(t *testing.T) {
	c := steadyCase("put, leader", map[string]float64{"skiff": 5, "raft": 5})
	if got, want := plainRatio("skiff").cell(c), "on par with raft by hand"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestReport(t *testing.T) {
	text := strings.Join(strings.Fields(report(sampleResults())), " ")
	for _, want := range []string{
		"| linearizable get | 1 | 6,000 | 3.0× dragonboat | 500 | 5.0× etcd |",
		"| put | 1 | 6,000 | 0.8× raft by hand | 500 | 2.5× NATS |",
		"| **3.00 (3.00–3.00)** | 0.75 (0.75–0.75) † |",
		"| 5.00 (5.00–5.00) | **2.50 (2.50–2.50)** |",
		"`VerifyLeader`, which is not linearizable",
		"control from 1, median case | 20.0% |",
		"exclude 1 | 2 of 2 |",
		"Skiff is faster in 1 and slower in 1 of 2 cases.",
		"0.80 (0.80–0.80) **slower**",
		"Intervals entirely below 1: 2.",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the report lacks %q", want)
		}
	}
	if strings.Contains(text, "## Watches") || strings.Contains(text, "bbolt") {
		t.Error("the report has a section or column that was not measured")
	}
}

func TestSig3(t *testing.T) {
	for x, want := range map[float64]string{
		0:         "0",
		0.01234:   "0.0123",
		1:         "1.00",
		9.996:     "10.0",
		99.96:     "100",
		1005.1:    "1,010",
		1_234_567: "1,230,000",
		-5888:     "-5,890",
	} {
		if got := sig3(x); got != want {
			t.Errorf("%v: %s, want %s", x, got, want)
		}
	}
}
