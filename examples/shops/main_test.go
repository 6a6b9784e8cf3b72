package main

import (
	"strings"
	"testing"
)

func TestLastPieceIsSoldTwice(t *testing.T) {
	var out strings.Builder
	if err := run(t.Context(), &out, 3); err != nil {
		t.Fatal(err)
	}
	want := "the line is down, and both shops sell what they see\nshop 1 has sold 3\nshop 2 has sold 3\n" +
		"the line is back: -3 pieces in stock, so 3 customers have to wait\n"
	if out.String() != want {
		t.Errorf("unexpected output %q", out.String())
	}
}
