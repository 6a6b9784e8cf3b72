// Package link provides asynchronous active-active replication between Skiff clusters. Each cluster
// accepts writes, even during a network partition, and the clusters converge when it heals.
//
// Reads within a cluster stay linearizable. Each key has a version vector, so clusters can form a
// ring, a star or a chain. Concurrent writes conflict: the last write wins, or a [Resolver] decides.
// docs/internals/links.md in the repository has the protocol and the convergence argument.
package link

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/client"
)

// Options configures a link. All links between the same clusters must agree on them.
type Options struct {
	// Prefix selects the linked keys. It must equal the prefixes of other links, or not overlap.
	Prefix []byte
	// Resolve decides conflicts. Default: Latest.
	Resolve Resolver
	// Group returns the prefix of a key's group, or nil. The keys of a group replicate atomically,
	// and win or lose a conflict together. Groups must be small: each change sends the whole group.
	Group func(key []byte) []byte
	// PermanentGroups copies a group's keys without their TTLs and leases. Otherwise a group with such
	// a key is refused; see [Refusal]. The original's expiry then replicates like a user's deletion.
	PermanentGroups bool

	// Accept lets the first run start although it would overwrite or delete keys; otherwise it
	// returns a [*PlanError]. Unset it later: it also accepts a reinstalled cluster.
	Accept bool

	// KeepDeletions is how long the conflict log keeps its entries, and how long a tombstone is
	// kept while some cluster has not received it. Default 30 days.
	KeepDeletions time.Duration

	partnerVersion uint64    // of the link's stored Partner; 0 if it has none
	lastSiteIDs    [2]string // the site ids of the local and remote cluster in the last run; "" if unknown
	// onLinked is called with the clusters' site ids, before any key is copied. It may be nil.
	onLinked func(ctx context.Context, localID, peerID string) error
	logger   *slog.Logger // nil means the default logger

	// OnProgress is called each second, and at the end of [Sync].
	OnProgress func(Status)
}

// Status describes a running link.
type Status struct {
	A, B      Progress
	Trouble   error         `json:"-"` // why a cluster is unavailable, or nil
	Conflicts int64         // entries that this run has added to the conflict log
	Clocks    time.Duration // estimated clock offset of B from A; it should be under a second

	Refused int64    // keys that one of the clusters refuses, see [Refusals]
	Refusal *Refusal // one of them, or nil
}

// Progress is the state of one direction: from this cluster to the other one.
type Progress struct {
	Site    string // this cluster's site id
	Version uint64 // the other cluster has merged all changes up to this version
	Latest  uint64 // this cluster's latest known version

	// Current is the time before which the other cluster has merged all writes. If this cluster's
	// clock is ahead, a lagging link can overstate it by as much.
	Current time.Time

	// Deletions counts this cluster's tombstones under the link's prefix, up to 100,000. It is
	// updated after each complete cleanup pass, normally once a minute.
	Deletions int64

	// Waiting counts the keys whose changes the other cluster has not merged, because they are
	// written too often. Version and Current do not pass those changes. Hot has waited longest.
	Waiting int64   `json:",omitempty"`
	Hot     *HotKey `json:",omitempty"`
}

// HotKey is a key or group whose replication waits for a pause in its writes.
type HotKey struct {
	Key   []byte // at most its first 256 bytes
	Group bool   // Key is the prefix of a group
	Since time.Time
}

// Error wraps the errors of this package.
type Error struct {
	Op  string // the operation that failed
	Err error
}

func (e *Error) Error() string { return "link: " + e.Op + ": " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

func wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{Op: op, Err: err}
}

func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// Run replicates between two clusters until ctx is done. It waits while a cluster is unreachable.
// The handles' TTL or lease, read consistency and commit level have no effect. Unlike the link of a
// [Partner], it continues after a cluster was recovered or rolled back.
func Run(ctx context.Context, a, b *skiff.DB, o Options) error {
	return wrap("run", withLink(client.RetryRefusals(ctx), a, b, o, (*link).run))
}

// Sync returns when each cluster has merged all that the other had at the start. While a [HotKey]
// waits, Sync waits too, until ctx is done. [ErrRefused] means that only refused keys are missing.
func Sync(ctx context.Context, a, b *skiff.DB, o Options) error {
	return wrap("sync", withLink(ctx, a, b, o, (*link).sync))
}

// withLink opens a link and calls do. It reopens the link if a cluster was rolled back.
func withLink(ctx context.Context, a, b *skiff.DB, o Options, do func(*link, context.Context) error) error {
	for {
		l, err := openLink(ctx, a, b, o)
		if err == nil && o.onLinked != nil {
			err = o.onLinked(ctx, l.local.id, l.remote.id)
		}
		if err == nil {
			err = do(l, ctx)
		}
		if errors.Is(err, skiff.ErrOtherCluster) {
			return fmt.Errorf("%w: %w", ErrStranger, err)
		}
		if !errors.Is(err, errRestored) { // errRestored: a rolled-back cluster got a new site id
			return err
		}

		if l.accepted { // the same clusters need no second acceptance
			o.Accept = true
			o.lastSiteIDs = [2]string{l.local.id, l.remote.id}
		}

		deletions := new(leveldb.Batch) // dropping refusals loses no write: the cursors are before them
		if err := l.local.deletePrefixInBatch(ctx, deletions, string(refusalKey(l.remote.id, o.Prefix, ""))); err != nil {
			return err
		}
		// Even without deletions, this fails if the rollback has paused the link; see withPartner.
		if _, err := l.local.meta.WriteIf(ctx, deletions); err != nil {
			return err
		}
	}
}

func (l *link) run(ctx context.Context) error {
	l.reportStatus(ctx)

	group, ctx := errgroup.WithContext(ctx)
	every := func(interval time.Duration, task func() error) {
		group.Go(func() error { return runEvery(ctx, interval, task) })
	}

	for _, cluster := range l.clusters() {
		every(cleanInterval, func() error { return l.cleanMetadata(ctx, cluster) })
	}
	group.Go(func() error { return l.followBoth(ctx, func(*linkedCluster) uint64 { return noGoal }) })
	group.Go(func() error {
		if err := l.retryRefused(ctx); err != nil {
			return err
		}
		return runEvery(ctx, refusalRetryInterval, func() error { return l.retryRefused(ctx) })
	})

	every(time.Second, func() error { l.reportStatus(ctx); return nil })
	every(restoreCheckInterval, func() error { // detects rollbacks, and measures clock offsets
		if !l.changedSinceRestoreCheck.Swap(false) && !l.local.clockIsSkewed() && !l.remote.clockIsSkewed() {
			return nil // the link is idle, and the clocks are right
		}
		return l.checkRestore(ctx)
	})

	return group.Wait()
}

func runEvery(ctx context.Context, interval time.Duration, do func() error) error {
	for range syncutil.Every(ctx, interval) {
		if err := do(); err != nil {
			return err
		}
	}
	return errs.ContextCause(ctx)
}

// sync replicates until each cluster has merged the changes that the other had at openLink.
func (l *link) sync(ctx context.Context) error {
	l.frequentProgress = true
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		return runEvery(groupCtx, time.Second, func() error { l.reportStatus(groupCtx); return nil })
	})
	group.Go(func() error {
		if err := l.followBoth(groupCtx, func(cluster *linkedCluster) uint64 {
			return cluster.checkedVersion.Load()
		}); err != nil {
			return err
		}
		return cmp.Or(l.retryRefused(groupCtx), errGoalReached) // an error, to stop the status reports
	})

	if err := group.Wait(); err != errGoalReached {
		for _, cluster := range l.clusters() {
			if _, _, hot := cluster.mergedPosition(); hot != nil {
				return fmt.Errorf("%w; hot key %.100q is not merged yet: pause the writes to it", err, hot.Key)
			}
		}
		return err
	}

	l.reportStatus(ctx)
	if sample, total := l.refusals.sample(1); total > 0 {
		return fmt.Errorf("%w: %d keys, such as %.100q: %s", ErrRefused, total, sample[0].Key, sample[0].Reason)
	}
	return nil
}

// reportStatus calls OnProgress. Only one goroutine calls it at a time.
func (l *link) reportStatus(ctx context.Context) {
	if l.options.OnProgress == nil {
		return
	}

	clockOffset := time.Duration(l.remote.clockOffset.Load() - l.local.clockOffset.Load())
	status := Status{Conflicts: max(l.local.conflictCount.Load(), l.remote.conflictCount.Load()), Clocks: clockOffset}
	if sample, total := l.refusals.sample(1); total > 0 {
		status.Refused, status.Refusal = int64(total), &sample[0]
		status.Refusal.Key = bytes.Clone(status.Refusal.Key) // the list needs its key for retries
	}

	progress := []*Progress{&status.A, &status.B}
	for i, cluster := range l.clusters() {
		timeoutCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
		stats, err := cluster.db.NodeStats(timeoutCtx)
		cancel()

		merged, waiting, hot := cluster.mergedPosition()
		cluster.mu.Lock()
		cluster.latestVersion = max(cluster.latestVersion, stats.CommitIndex)
		switch {
		case status.Trouble != nil: // report only the first problem
		case err != nil:
			status.Trouble = fmt.Errorf("cluster %s is unreachable: %w", cluster.id, err)
		case stats.Leader == "": // a node answers without quorum, too
			status.Trouble = fmt.Errorf("cluster %s has no leader: %s", cluster.id, stats.WaitingFor)
		}
		*progress[i] = Progress{
			Site:      cluster.id,
			Version:   merged.Version,
			Latest:    cluster.latestVersion,
			Current:   merged.Current,
			Deletions: cluster.tombstoneCount.Load(),
			Waiting:   int64(waiting),
			Hot:       hot,
		}
		cluster.mu.Unlock()
	}

	if ctx.Err() == nil { // after cancellation, the clusters would be reported as unreachable
		l.options.OnProgress(status)
	}
}

type link struct {
	local, remote linkedCluster // a and b of Run; the local cluster stores the refusals
	options       Options

	accepted                 bool        // the clusters were linked before, or linking them was accepted
	frequentProgress         bool        // the feeds report progress often, to reach the goal of Sync sooner
	maxValueSize             int         // the smaller MaxValueSize of the two clusters
	changedSinceRestoreCheck atomic.Bool // checkRestore is skipped while the link is idle
	refusals                 refusalList

	lastWarning atomic.Pointer[time.Time] // see warnOfInferredDeletion
}

func (l *link) clusters() []*linkedCluster { return []*linkedCluster{&l.local, &l.remote} }

func openLink(ctx context.Context, a, b *skiff.DB, o Options) (l *link, err error) {
	if o.Resolve == nil {
		o.Resolve = Latest
	}
	o.KeepDeletions = cmp.Or(o.KeepDeletions, 30*24*time.Hour)

	l = &link{options: o, maxValueSize: math.MaxInt}
	l.local.peer, l.remote.peer = &l.remote, &l.local

	for i, db := range []*skiff.DB{a, b} {
		if l.clusters()[i].clusterHandle, err = openBoundCluster(ctx, db); err != nil {
			return nil, err
		}
		limits, err := db.Cluster().Limits(ctx)
		if err != nil {
			return nil, err
		}
		l.maxValueSize = min(l.maxValueSize, limits.MaxValueSize)
	}
	if l.local.id == l.remote.id {
		return nil, errors.New("both clusters have the same site id: they are one cluster, or one is a clone; run 'skiff link renew' on a clone")
	}
	for _, cluster := range l.clusters() {
		cluster.peerID = cluster.peer.id
		cluster.countersKey = peerKey(restoreCheckPrefix, cluster.peer.id, o.Prefix)
		if err := cluster.loadFormerIDs(ctx); err != nil {
			return nil, err
		}
	}

	if err := l.loadState(ctx); err != nil {
		return l, err
	}
	if err := l.checkHistories(ctx); err != nil {
		return l, err
	}
	return l, l.ensureLinked(ctx)
}

// loadState reads the link's stored state.
func (l *link) loadState(ctx context.Context) error {
	if err := l.loadRefusals(ctx); err != nil {
		return err
	}
	if err := l.loadProgress(ctx); err != nil {
		return err
	}

	linked, err := l.wasLinked(ctx)
	if err != nil || !linked {
		return err
	}
	removed, err := l.wasRemoved(ctx)
	l.accepted = err == nil && !removed
	return err
}

// wasLinked reports whether the clusters have had a link. One or both may have a new site id since.
func (l *link) wasLinked(ctx context.Context) (bool, error) {
	if l.local.progress.Linked || l.remote.progress.Linked {
		return true, nil
	}

	for _, cluster := range l.clusters() { // both must remember it, which a restored backup does not
		remembers := false
		err := cluster.scanProgress(ctx, l.options.Prefix, func(peerID string, p progress) error {
			remembers = remembers || p.Linked && cluster.peer.formerIDs[peerID]
			return nil
		})
		if err != nil || !remembers {
			return false, err
		}
	}
	return true, nil
}

// wasRemoved reports whether the clusters' last link has ended, so that this one is a new link.
func (l *link) wasRemoved(ctx context.Context) (bool, error) {
	if l.options.lastSiteIDs[1] != "" { // if both clusters list each other, one's removal leaves the other's link
		return false, nil
	}
	for _, cluster := range l.clusters() {
		if removed, err := cluster.hasRemovedPeer(ctx, l.options.Prefix); err != nil || removed {
			return removed, err
		}
	}

	// 0.19.0 and earlier left no mark of a removal. It shows only in that no link has run since the
	// partner was stored, and that no partner knows the peer.
	progressVersion := l.local.seen.get(peerKey(progressPrefix, l.remote.id, l.options.Prefix))
	hasCursor := l.local.progress.Cursor != "" // replaceSiteID writes the progress too, but without one
	hasRunSince := hasCursor && progressVersion >= l.options.partnerVersion
	if l.options.partnerVersion == 0 || hasRunSince {
		return false, nil
	}
	for _, cluster := range l.clusters() {
		if listed, err := cluster.listsPeer(ctx, l.options.Prefix); err != nil || listed {
			return false, err
		}
	}
	return true, nil
}

// listsPeer reports whether c has a partner whose link has reached the peer, perhaps at other addresses.
func (c *linkedCluster) listsPeer(ctx context.Context, prefix []byte) (listed bool, err error) {
	err = scanJSON(ctx, c.clusterHandle, string(partnerKey("")), func(_ []byte, p Partner) error {
		var status PartnerStatus
		_, statusErr := readJSON(ctx, c.meta, statusKey(p.Name), &status)
		previous, _, previousErr := readValue(ctx, c.meta, previousKey(p.Name))

		id := cmp.Or(status.Status.B.Site, string(previous))
		listed = listed || bytes.Equal(p.Prefix, prefix) && (id == c.peer.id || c.peer.formerIDs[id])
		return errors.Join(statusErr, previousErr)
	})
	return listed, err
}

// hasRemovedPeer reports whether [RemovePartner] has ended the last link with the peer, which may have
// had another site id then.
func (c *linkedCluster) hasRemovedPeer(ctx context.Context, prefix []byte) (removed bool, err error) {
	if c.progress.Linked {
		return c.progress.Removed, nil
	}
	err = c.scanProgress(ctx, prefix, func(peerID string, p progress) error {
		removed = removed || p.Removed && c.peer.hasOrHadSiteID(peerID)
		return nil
	})
	return removed, err
}

// checkHistories returns an error if a cluster was rolled back, or is an outdated copy. It must follow
// loadState, so that each position is newer than the loaded knowledge.
func (l *link) checkHistories(ctx context.Context) error {
	for _, cluster := range l.clusters() {
		now, err := cluster.currentPosition(ctx, l.options.Prefix)
		if err != nil {
			return err
		}
		if cluster.hasLostWrites(now.Version) {
			return handleRollback(ctx, cluster.clusterHandle)
		}
	}
	return l.checkRestore(ctx) // last: if a copy raised the counters, its original would look rolled back
}

// ensureLinked records in both clusters that they are linked. Before the first run, it checks that
// they may be.
func (l *link) ensureLinked(ctx context.Context) error {
	if l.accepted && l.local.progress.Linked && l.remote.progress.Linked {
		return nil
	}
	if !l.accepted {
		if err := l.checkFirstRun(ctx); err != nil {
			return err
		}
	}
	return l.markLinked(ctx)
}

// loadProgress reads each cluster's progress and knowledge, and sets where its feed resumes. The
// refusals must be loaded.
func (l *link) loadProgress(ctx context.Context) error {
	for _, cluster := range l.clusters() {
		progressKey := peerKey(progressPrefix, cluster.peer.id, l.options.Prefix)
		progressVersion, err := readJSON(ctx, cluster.meta, progressKey, &cluster.progress)
		if err != nil {
			return err
		}
		if err := cluster.loadKnowledge(ctx, l.options.Prefix); err != nil {
			return err
		}

		// A rollback can precede this run's first write of these keys, see modifyJSON.
		cluster.seen.raise(progressKey, progressVersion)
		cluster.seen.raise(knowledgeKey(l.options.Prefix), cluster.knowledgeVersion)

		cluster.processed = l.resumePosition(cluster)
		cluster.lookahead = newLookahead(cluster.processed)
		cluster.waiting = map[keyOrGroup]*waitingKey{}
	}
	return nil
}

// resumePosition returns the stored position at which a cluster's feed resumes.
func (l *link) resumePosition(cluster *linkedCluster) position {
	if cluster.progress.Ahead != nil && cluster.progress.By == l.local.id && l.refusals.count() > 0 {
		return *cluster.progress.Ahead // l.refusals has the changes that this skips
	}
	return cluster.progress.position
}

// hasLostWrites reports whether the peer has received writes of c beyond c's latest version.
func (c *linkedCluster) hasLostWrites(latest uint64) bool {
	for _, received := range c.peer.knowledge {
		if received[c.id] > latest {
			return true
		}
	}
	return false
}

// checkFirstRun checks that two unlinked clusters have the expected site ids. Without
// [Options.Accept], it also checks that linking overwrites and deletes no key.
func (l *link) checkFirstRun(ctx context.Context) error {
	for i, cluster := range l.clusters() {
		if lastID := l.options.lastSiteIDs[i]; lastID != "" && !cluster.hasOrHadSiteID(lastID) {
			return fmt.Errorf("%w: its site id is %s, expected %s", ErrStranger, cluster.id, lastID)
		}
	}

	if l.options.Accept {
		return nil
	}
	p, err := computePlan(ctx, l.local.db, l.remote.db, l.options.Prefix)
	if err != nil {
		return err
	}
	if p.Different > 0 || p.DeleteA > 0 || p.DeleteB > 0 {
		return &PlanError{Plan: *p}
	}
	return nil
}

// markLinked records in both clusters that they are linked.
func (l *link) markLinked(ctx context.Context) error {
	for _, cluster := range l.clusters() {
		cluster.progress.Linked, cluster.progress.Removed = true, false
		if _, err := cluster.putJSON(
			ctx, peerKey(progressPrefix, cluster.peer.id, l.options.Prefix), &cluster.progress,
		); err != nil {
			return err
		}
	}

	l.accepted = true
	return nil
}

// ErrStranger means that an unknown cluster answers, such as a reinstalled one. No key was copied.
// To link it, add the [Partner] again, or call [Run] with a new handle.
var ErrStranger = errors.New("another cluster answers there; to link it, add the partner again")

// PlanError means that linking two clusters would overwrite or delete keys. No key is copied.
type PlanError struct{ Plan Plan }

func (e *PlanError) Error() string {
	var harm string
	if e.Plan.Different > 0 {
		harm = fmt.Sprintf("%d keys differ in their value or TTL, such as %q; linking keeps only one version of each; ",
			e.Plan.Different, e.Plan.Examples)
	}
	if e.Plan.DeleteA > 0 || e.Plan.DeleteB > 0 {
		harm += fmt.Sprintf("linking can delete %d keys here and %d in the partner, "+
			"because the other cluster has deleted them after an earlier link; ", e.Plan.DeleteA, e.Plan.DeleteB)
	}
	return harm + "to accept that, use Options.Accept, 'skiff link add NAME ADDRESS --accept'"
}
