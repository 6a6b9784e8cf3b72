package console

import (
	"context"
	"fmt"
	"maps"
	"slices"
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
	db := node.DB().WithConsistency(skiff.StaleReads).WithContext(ctx)

	mirrors, _ := mirror.Statuses(ctx, mirror.Cluster(db))
	lines = appendReplication(lines, "mirrors", "skiff mirror status", mirrors, mirrorProblem)

	partners, _ := link.Partners(ctx, db)
	lines = appendReplication(lines, "links", "skiff link status", partners, linkProblem)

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

// appendReplication appends the line for all mirrors or all links, if there are any. problemOf
// returns why one of them is not up to date, or "".
func appendReplication[T any](lines [][2]string, label, command string, all []T, problemOf func(T) string) [][2]string {
	if len(all) == 0 {
		return lines
	}

	counts := map[string]int{}
	for _, one := range all {
		if problem := problemOf(one); problem != "" {
			counts[problem]++
		}
	}

	status := "up to date"
	if len(counts) > 0 {
		status = ""
		for _, problem := range slices.Sorted(maps.Keys(counts)) {
			status += fmt.Sprintf("%d %s, ", counts[problem], problem)
		}
		status += "see " + command
	}
	return append(lines, [2]string{fmt.Sprintf("%s: %d", label, len(all)), status})
}

// maxDelay is the lag above which a mirror or a link is behind. Healthy ones report every 10 s.
const maxDelay = 15 * time.Second

func mirrorProblem(m mirror.Status) string {
	switch {
	case m.Promoted:
		return "promoted"
	case m.Paused:
		return "paused"
	case m.Copying || time.Since(m.Current) > maxDelay:
		return "behind"
	}
	return ""
}

func linkProblem(p link.PartnerStatus) string {
	// Current is zero until a direction has caught up for the first time.
	isBehind := func(direction link.Progress) bool {
		return direction.Current.IsZero() || p.Delay(direction) > maxDelay
	}
	switch {
	case p.Paused:
		return "paused"
	case !p.Running() || isBehind(p.Status.A) || isBehind(p.Status.B):
		return "behind"
	case p.Status.Refused > 0:
		return "with refused keys"
	}
	return ""
}
