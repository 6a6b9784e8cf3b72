package mirror_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/table"
)

// Only the target has indexes. So it refuses batches that the source has accepted, for their index work.
func TestTargetWithManyIndexes(t *testing.T) {
	testmode.OnlyFull(t)
	for name, test := range map[string]struct {
		commits  int
		compares bool
	}{
		"one commit":   {commits: 1, compares: true},
		"many commits": {commits: 4}, // each remains atomic
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				const rows = 7000
				require.NoError(p.t, p.once(mirror.Options{}))
				copies := table.New[string, int](p.target, "row/")
				for i := range 16 { // each record counts with its index's name
					name := fmt.Sprint(i, strings.Repeat("x", 240))
					_, err := table.OpenIndex(p.ctx, copies, name, func(string, int) []string { return nil })
					require.NoError(p.t, err)
				}

				for commit := range test.commits {
					var batch leveldb.Batch
					for i := range rows / test.commits {
						batch.Put(fmt.Append(nil, "row/", commit, "-", i), []byte("1"))
					}
					require.NoError(p.t, p.source.Write(&batch, nil))
				}

				compared := false
				observe := func(s mirror.Status) { compared = compared || s.Copying }
				require.NoError(p.t, p.once(mirror.Options{OnProgress: observe}))
				if compared != test.compares {
					p.t.Errorf("the mirror has compared all keys: %t, want %t", compared, test.compares)
				}
				p.wantSame("")
			})
		})
	}
}
