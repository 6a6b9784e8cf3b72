package cluster

import (
	"context"
	"fmt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
)

// countVoters returns the number of voters, or 0 if the request fails.
func countVoters(ctx context.Context, db *skiff.DB) (n int) {
	stats, err := db.NodeStats(ctx)
	if err != nil {
		return 0
	}
	for _, m := range stats.Peers {
		if m.Voter {
			n++
		}
	}
	return n
}

// warnIfLessTolerant prints a warning if the cluster tolerates fewer failures than before a member
// left.
func warnIfLessTolerant(ctx context.Context, e *cli.Env, db *skiff.DB, votersBefore int) {
	n := countVoters(ctx, db) // 0 if unknown
	tolerated := (n - 1) / 2
	toleratedBefore := (votersBefore - 1) / 2
	if n > 0 && tolerated < toleratedBefore {
		fmt.Fprintf(e.Stderr, "%d voters are left: the cluster now loses its quorum if it loses %d of them\n", n, tolerated+1)
	}
}
