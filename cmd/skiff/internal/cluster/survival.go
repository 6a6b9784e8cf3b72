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
// left. before is the number of voters at that time.
func warnIfLessTolerant(ctx context.Context, e *cli.Env, db *skiff.DB, before int) {
	n := countVoters(ctx, db)
	if failures := (n - 1) / 2; n > 0 && failures < (before-1)/2 {
		fmt.Fprintf(e.Stderr, "%d voters are left: the cluster now loses its quorum if it loses %d of them\n", n, failures+1)
	}
}
