package main

import (
	"fmt"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestEachOrderGetsItsMail(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()

	const orders = 6
	var out strings.Builder
	require.NoError(t, onThreeNodes(t.Context(), func(dbs []*skiff.DB) error { return run(t.Context(), &out, dbs, orders) }))

	for id := range orders {
		if want := fmt.Sprintf("mail for order %d,", id); !strings.Contains(out.String(), want) {
			t.Errorf("%q is not in the output:\n%s", want, &out)
		}
	}
}

func TestMain(m *testing.M) {
	// goleveldb's buffer pool outlives Close by a second.
	goleak.VerifyTestMain(m, goleak.IgnoreTopFunction("github.com/syndtr/goleveldb/leveldb.(*DB).mpoolDrain"))
}
