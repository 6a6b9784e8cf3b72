package console

import (
	"context"
	"fmt"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/outbox"
)

// addonSummary returns a label and a status for the cluster's mirrors (asynchronous replicas),
// links (active-active replication), outboxes (store and forward) and leases. It omits kinds that
// are unused or cannot be read in time. The count of leases stops at 1,000, and is too low if ctx
// expires while they are listed.
func addonSummary(ctx context.Context, node *skiff.Node) (lines [][2]string) {
	const maxDelay = 15 * time.Second // healthy mirrors and links report every 10 s
	db := node.DB().WithConsistency(skiff.StaleReads).WithContext(ctx)

	addLine := func(label, command string, total, behind int) {
		status := "up to date"
		if behind > 0 {
			status = fmt.Sprintf("%d behind, see %s", behind, command)
		}
		if total > 0 {
			lines = append(lines, [2]string{fmt.Sprintf("%s: %d", label, total), status})
		}
	}

	behind := 0
	mirrors, _ := mirror.Statuses(ctx, mirror.Cluster(db))
	for _, m := range mirrors {
		if !m.Paused && !m.Promoted && time.Since(m.Current) > maxDelay {
			behind++
		}
	}
	addLine("mirrors", "skiff mirror status", len(mirrors), behind)

	behind = 0
	partners, _ := link.Partners(ctx, db)
	for _, p := range partners {
		if !p.Paused && (!p.Running() || p.Delay(p.Status.A) > maxDelay) { // A: from this cluster
			behind++
		}
	}
	addLine("links", "skiff link status", len(partners), behind)

	events := int64(0)
	outboxes, _ := outbox.List(ctx, db)
	for _, b := range outboxes {
		events += b.Pending
	}
	if len(outboxes) > 0 {
		lines = append(lines, [2]string{
			fmt.Sprintf("outboxes: %d", len(outboxes)),
			formatCount(events) + " events pending",
		})
	}

	const maxLeases = 1000
	leases := 0
	for _, err := range db.Leases().All(ctx) {
		if err != nil || leases == maxLeases {
			break
		}
		leases++
	}
	if leases > 0 {
		lines = append(lines, [2]string{fmt.Sprintf("leases: %d", leases), ""})
	}
	if leases == maxLeases {
		lines[len(lines)-1][1] = "or more"
	}
	return lines
}
