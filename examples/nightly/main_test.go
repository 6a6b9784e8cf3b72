package main

import (
	"strings"
	"testing"

	"go.uber.org/goleak"
)

// Each leader writes until it dies, and then the next leader takes over.
func TestRun(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	if err := run(t.Context(), &out, 4); err != nil {
		t.Fatal(err)
	}
	names := ""
	for line := range strings.Lines(out.String()) {
		names += line[:1]
	}
	if len(names) != 5 {
		t.Fatalf("want five runs; got:\n%s", out.String())
	}
	if names[0] != names[1] || names[1] == names[2] || names[2] != names[3] {
		t.Errorf("want two runs on one leader, and then two on another; got:\n%s", out.String())
	}
}

func TestMain(m *testing.M) {
	// goleveldb's buffer pool outlives Close by a second.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
}
