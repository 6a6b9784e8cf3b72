package main

import (
	"strings"
	"testing"
)

func TestAllSitesHaveTheLatestPrice(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), &out, 3); err != nil {
		t.Fatal(err)
	}
	if want := "place1 sells for 4.50\nplace2 sells for 4.50\nplace3 sells for 4.50\n"; out.String() != want {
		t.Errorf("unexpected output %q", out.String())
	}
}
