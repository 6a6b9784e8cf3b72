package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestBadFlags(t *testing.T) {
	for args, want := range map[string]string{
		"-parts nothing":                    "unknown part",
		"-systems nothing":                  "choose from skiff,",
		"-systems baseline":                 "needs -baseline",
		"-baseline HEAD -parts large":       "only with -parts throughput",
		"-rounds 0":                         "-rounds 0",
		"-slice 0":                          "-slice 0s",
		"-keys 5":                           "-keys 5",
		"-sizes 0":                          "not a positive number",
		"-large 150":                        "-large 150",
		"-large-outage 0":                   "-large-outage 0s",
		"-large-rate 0":                     "-large-rate 0",
		"-documents 0":                      "-documents 0",
		"-failovers 0":                      "-failovers 0",
		"-values 2048":                      "1 to 1024 KiB",
		"-workloads (":                      "-workloads",
		"-callers 3":                        "select no case",
		"-cpuprofile x -systems skiff,etcd": "one name",
		"reprot results":                    "unexpected argument",
	} {
		if _, err := parse(strings.Fields(args)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", args, err, want)
		}
	}
}

func TestQuickMeasuresTheHeadline(t *testing.T) {
	c, err := parse([]string{"-quick"})
	require.NoError(t, err)
	var want []benchCase
	for _, w := range headlineWorkloads {
		for _, n := range headlineCallers {
			want = append(want, benchCase{w, n})
		}
	}
	want = append(want, benchCase{headlineTransaction.Workload, 1}, headlineTransaction)
	if got := c.cases(); !slices.Equal(got, want) || len(c.parts) != 1 {
		t.Errorf("cases %v in %d parts, want %v", got, len(c.parts), want)
	}
}

func TestFlagsOverridePresets(t *testing.T) {
	c, err := parse(strings.Fields("-quick -baseline HEAD -rounds 7"))
	hasBaseline := slices.ContainsFunc(c.systems, func(s system) bool { return s.baseline })
	if err != nil {
		t.Fatalf("parse: %v", err)
	}
	if c.schedule.Rounds != 7 {
		t.Errorf("got %d rounds, want the 7 of -rounds", c.schedule.Rounds)
	}
	if !hasBaseline {
		t.Errorf("got the systems %+v, want a baseline among them", c.systems)
	}
	if got := c.cases(); len(got) != 8 {
		t.Errorf("got %d cases, want the 8 of -quick: %v", len(got), got)
	}
}

func TestMilestones(t *testing.T) {
	for total, want := range map[int][]int{
		300_000:    {300_000},
		3_700_000:  {3_700_000},
		10_000_000: {3_676_500, 10_000_000},
		50_000_000: {3_676_500, 36_764_800, 50_000_000},
	} {
		if got := milestones(total); !slices.Equal(got, want) {
			t.Errorf("%d keys: %v, want %v", total, got, want)
		}
	}
}
