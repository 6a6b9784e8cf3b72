package main

import "testing"

func TestStolenTime(t *testing.T) {
	before := parseTicks("cpu  100 0 100 5000 70 0 0 10 0 0\ncpu0 1 2 3")
	after := parseTicks("cpu  150 5 115 9000 90 2 3 35 0 0\ncpu0 1 2 3")
	if got := after.stolenSince(before); got != 0.25 {
		t.Errorf("25 ticks stolen and 75 used: %v, want 0.25", got)
	}
	if got := parseTicks("").stolenSince(parseTicks("")); got != 0 {
		t.Errorf("without /proc/stat: %v, want 0", got)
	}
}
