// Package link provides asynchronous active-active replication between Skiff clusters. Each cluster
// accepts writes, even during a network partition, and the clusters converge when it heals.
//
// Inside a cluster everything stays as it is: reads are linearizable, and writes are applied at most once. Between
// linked clusters a write arrives later. Two writes to a key conflict only if neither had seen the other; then the
// later one wins, or what a [Resolver] decides. Each key remembers which writes of each cluster it includes, so it
// does not matter by which way, how often or in which order changes come: clusters can be linked in a ring, a star
// or a chain.
package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// Options configures a link. All links between the same clusters must agree on them.
type Options struct {
	// Prefix selects the linked keys, those that begin with it. Ranges of other links must be the same or
	// separate.
	Prefix []byte
	// Resolve decides conflicts. Default: Latest.
	Resolve Resolver
	// Group returns the beginning of a key if all keys with that beginning win or lose a conflict together, and
	// nil for a key of its own. Groups must be small: a change sends all of one.
	Group func(key []byte) []byte

	// Accept lets the first run begin although both clusters have other values for some keys. Otherwise it
	// returns a [*PlanError]. Set it for the first run only: with it, a later one also begins with a cluster that was
	// installed anew.
	Accept bool

	// KeepDeletions is how long deletions are remembered that a linked cluster may not have yet, and conflicts.
	// Default 30 days.
	KeepDeletions time.Duration

	// last has the ids of a and b in the last run, "" for one that is not known.
	lastIDs [2]string

	// OnProgress is called each second, and at the end of [Sync].
	OnProgress func(Status)
}

// Status describes a link that runs.
type Status struct {
	A, B      Progress
	Trouble   error         `json:"-"` // why the link waits, nil if it does not
	Conflicts int64         // entries that this run has added to the conflict log
	Clocks    time.Duration // by which the clock of B is ahead of that of A, about; it should be less than a second

	Refused int64    // keys that one of the clusters refuses, see [Refusals]
	Refusal *Refusal // one of them, nil if there is none
}

// Progress says up to where the other cluster has the changes of this one.
type Progress struct {
	Site    string    // id of the cluster among linked ones
	Version uint64    // the other cluster has everything up to this version
	Latest  uint64    // the cluster's latest version, as far as known
	Current time.Time // the other cluster has everything that was written before

	// Deletions is how many deletions this one remembers, because another cluster may not have them yet, up to
	// 100,000. It is counted each minute.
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

const maxHotKey = 256

// Error is the error of a link.
type Error struct {
	Op  string // what was tried
	Err error
}

func (e *Error) Error() string { return "link: " + e.Op + ": " + e.Err.Error() }
func (e *Error) Unwrap() error { return e.Err }

func wrap(op string, err error) error {
	if err == nil {
		return nil
	}
	return &Error{op, err}
}

// ignore returns err, or nil if it is the expected error.
func ignore(err, expected error) error {
	if errors.Is(err, expected) {
		return nil
	}
	return err
}

// Run keeps two clusters in step until ctx ends. While one of them cannot be reached, it waits.
func Run(ctx context.Context, a, b *skiff.DB, o Options) error {
	return wrap("run", withLink(ctx, a, b, o, (*link).run))
}

// Sync returns when each cluster has all that the other one had at the start. A site can call it before it opens. If one
// cluster refuses something of that, the error is [ErrRefused], and each has everything else.
func Sync(ctx context.Context, a, b *skiff.DB, o Options) error {
	return wrap("sync", withLink(ctx, a, b, o, (*link).sync))
}

// begin opens a link for do, and again if one of the clusters was restored from a copy.
func withLink(ctx context.Context, a, b *skiff.DB, o Options, do func(*link, context.Context) error) error {
	for {
		l, err := open(ctx, a, b, o)
		if err == nil {
			err = do(l, ctx)
		}
		if errors.Is(err, skiff.ErrOtherCluster) {
			return fmt.Errorf("%w: %w", ErrStranger, err)
		}
		if !errors.Is(err, errRestored) {
			return err
		}
		if l.linked { // so that nobody has to accept that again, if these are still the same clusters
			o.Accept, o.lastIDs = true, [2]string{l.a.id, l.b.id}
		}
		old := new(leveldb.Batch)
		if err := errors.Join(l.a.deleteRefusals(ctx, l.b.id, o.Prefix, old), l.a.meta.WithContext(ctx).Write(old, nil)); err != nil {
			return err
		}
	}
}

func (l *link) run(ctx context.Context) error {
	l.report(ctx)
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range l.sides() {
		group.Go(func() error { return every(ctx, cleanInterval, func() error { return l.clean(ctx, s) }) })
	}
	group.Go(func() error { return l.followBoth(ctx, func(*side) uint64 { return forever }) })
	group.Go(func() error {
		if err := l.retryRefused(ctx); err != nil {
			return err
		}
		return every(ctx, refusalRetryInterval, func() error { return l.retryRefused(ctx) })
	})
	group.Go(func() error { return every(ctx, time.Second, func() error { l.report(ctx); return nil }) })
	group.Go(func() error {
		return every(ctx, restoreCheckInterval, func() error {
			if !l.active.Swap(false) && !l.a.clockIsSkewed() && !l.b.clockIsSkewed() {
				return nil
			}
			return l.checkRestore(ctx)
		})
	})
	return group.Wait()
}

// every calls do at an interval until ctx is done.
func every(ctx context.Context, interval time.Duration, do func() error) error {
	for range syncutil.Every(ctx, interval) {
		if err := do(); err != nil {
			return err
		}
	}
	return errs.Ended(ctx)
}

func (l *link) sync(ctx context.Context) error {
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error { return every(running, time.Second, func() error { l.report(running); return nil }) })
	group.Go(func() error {
		if err := l.followBoth(running, func(s *side) uint64 { return s.checkedAt.Load() }); err != nil {
			return err
		}
		return cmp.Or(l.retryRefused(running), errReached)
	})
	if err := group.Wait(); err != errReached {
		for _, s := range l.sides() {
			if _, _, hot := s.merged(); hot != nil {
				return fmt.Errorf("%w; hot key %.100q is not merged yet, pause its writes", err, hot.Key)
			}
		}
		return err
	}
	l.report(ctx)
	if some, total := l.refused.sample(1); total > 0 {
		return fmt.Errorf("%w: %d keys, such as %.100q: %s", ErrRefused, total, some[0].Key, some[0].Reason)
	}
	return nil
}

// report passes the status on.
func (l *link) report(ctx context.Context) {
	if l.options.OnProgress == nil {
		return
	}
	status := Status{Conflicts: max(l.a.conflicts.Load(), l.b.conflicts.Load()), Clocks: time.Duration(l.b.clockOffset.Load() - l.a.clockOffset.Load())}
	if some, total := l.refused.sample(1); total > 0 {
		status.Refused, status.Refusal = int64(total), &some[0]
	}
	progress := []*Progress{&status.A, &status.B}
	for i, side := range l.sides() {
		limited, cancel := context.WithTimeout(ctx, 5*time.Second)
		stats, err := side.db.NodeStats(limited)
		cancel()
		merged, waiting, hot := side.merged()
		side.mu.Lock()
		side.latest = max(side.latest, stats.CommitIndex)
		switch {
		case status.Trouble != nil:
		case err != nil:
			status.Trouble = fmt.Errorf("cluster %s does not answer: %w", side.id, err)
		case stats.Leader == "": // a node answers without quorum, too
			status.Trouble = fmt.Errorf("cluster %s has no leader: %s", side.id, stats.WaitingFor)
		}
		*progress[i] = Progress{side.id, merged.Version, side.latest, merged.Current, side.tombstones.Load(), int64(waiting), hot}
		side.mu.Unlock()
	}
	if ctx.Err() == nil { // otherwise the clusters only seem not to answer
		l.options.OnProgress(status)
	}
}

// link is a link that runs.
type link struct {
	a, b    side
	options Options

	linked   bool        // the clusters were linked before, or that was accepted
	maxValue int         // that both clusters take
	active   atomic.Bool // there were changes since the last meeting
	refused  refusalList
}

func (l *link) sides() []*side { return []*side{&l.a, &l.b} }

func open(ctx context.Context, a, b *skiff.DB, o Options) (l *link, err error) {
	if o.Resolve == nil {
		o.Resolve = Latest
	}
	o.KeepDeletions = cmp.Or(o.KeepDeletions, 30*24*time.Hour)
	l = &link{options: o, maxValue: math.MaxInt}
	l.a.peer, l.b.peer = &l.b, &l.a
	for i, db := range []*skiff.DB{a, b} {
		if l.sides()[i].site, err = openSite(ctx, db); err != nil {
			return nil, err
		}
		limits, err := db.Cluster().Limits(ctx)
		if err != nil {
			return nil, err
		}
		l.maxValue = min(l.maxValue, limits.MaxValueSize)
	}
	if l.a.id == l.b.id {
		return nil, errors.New("the partner is this cluster itself, or one was made from a copy of the other: 'skiff link renew' gives a copy an identity of its own")
	}
	return l, l.load(ctx)
}

// load reads what the clusters remember of each other.
func (l *link) load(ctx context.Context) error {
	if err := l.loadRefused(ctx); err != nil {
		return err
	}
	for _, s := range l.sides() {
		if _, err := s.get(ctx, peerKey("progress", s.peer.id, l.options.Prefix), &s.progress); err != nil {
			return err
		}
		if err := s.loadKnowledge(ctx, l.options.Prefix); err != nil {
			return err
		}
		if s.reached = s.progress.position; s.progress.Ahead != nil && s.progress.By == l.a.id && l.refused.count() > 0 {
			s.reached = *s.progress.Ahead
		}
		s.lookahead, s.waiting = newLookahead(s.reached), map[unit]*waitingUnit{}
	}
	l.linked = l.a.progress.Linked || l.b.progress.Linked // one of them may have a new id
	if err := l.checkRestore(ctx); err != nil {           // later than what they know of each other
		return err
	}
	for _, s := range l.sides() {
		for _, received := range s.peer.knowledge {
			if received[s.id] > s.checkedAt.Load() {
				return renewAndRestart(ctx, s.site) // others have what it lacks
			}
		}
	}
	if l.a.progress.Linked && l.b.progress.Linked {
		return nil
	}
	for i, s := range l.sides() {
		if last := l.options.lastIDs[i]; !l.linked && last != "" && !s.hadID(last) {
			return fmt.Errorf("%w: %s, before %s", ErrStranger, s.id, last)
		}
	}
	if !l.linked && !l.options.Accept {
		p, err := plan(ctx, l.a.db, l.b.db, l.options.Prefix)
		if err == nil && p.Different > 0 {
			err = &PlanError{*p}
		}
		if err != nil {
			return err
		}
	}
	for _, s := range l.sides() {
		s.progress.Linked = true
		if _, err := s.put(ctx, peerKey("progress", s.peer.id, l.options.Prefix), &s.progress); err != nil {
			return err
		}
	}
	l.linked = true
	return nil
}

// ErrStranger means that another cluster answers than before, and was never linked with this one: it was installed
// anew, or the addresses are wrong. No key was copied. To link it, add the [Partner] again, or call [Run] with a new
// handle.
var ErrStranger = errors.New("another cluster answers there; to link it, add the partner again")

// PlanError means that two clusters that were not linked before have other values for some keys. Nothing was
// changed.
type PlanError struct{ Plan Plan }

func (e *PlanError) Error() string {
	return fmt.Sprintf("%d keys differ between the clusters, such as %q; linking keeps only one value of each; to accept that, use Options.Accept, 'skiff link add NAME ADDRESS --accept'",
		e.Plan.Different, e.Plan.Examples)
}
