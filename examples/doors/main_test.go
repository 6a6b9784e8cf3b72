package main

import (
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestNoDoorOpensForABlockedBadge(t *testing.T) {
	testmode.OnlyFull(t)
	var out strings.Builder
	if err := run(t.Context(), &out, 3); err != nil {
		t.Fatal(err)
	}
	want := `lost badge: the floor-0 door opens: false
lost badge: the floor-1 door opens: false
lost badge: the floor-2 door opens: false
the floor-2 door is offline
stolen badge: the floor-0 door opens: false
stolen badge: the floor-1 door opens: false
stolen badge: watch the floor-2 door
`
	if out.String() != want {
		t.Errorf("got\n%s\nwant\n%s", &out, want)
	}
}
