package main

import (
	"strings"
	"testing"
)

func TestTotals(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), &out, 10); err != nil {
		t.Fatal(err)
	}
	if want := "berlin has sold for 20\nlyon has sold for 40\nporto has sold for 60\ntogether: 120\n"; out.String() != want {
		t.Errorf("unexpected output %q", out.String())
	}
}
