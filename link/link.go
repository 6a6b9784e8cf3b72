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
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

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
}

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
		if err := errors.Join(l.a.deleteRefusals(ctx, o.Prefix, old), l.a.meta.WithContext(ctx).Write(old, nil)); err != nil {
			return err
		}
	}
}

func (l *link) run(ctx context.Context) error {
	l.report(ctx)
	group, ctx := errgroup.WithContext(ctx)
	for _, s := range []*side{&l.a, &l.b} {
		group.Go(func() error { return every(ctx, cleanInterval, func() error { return l.clean(ctx, s) }) })
	}
	group.Go(func() error { return l.followBoth(ctx, func(*side) uint64 { return 0 }) })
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

// every calls do at an interval until ctx ends.
func every(ctx context.Context, interval time.Duration, do func() error) error {
	for range syncutil.Every(ctx, interval) {
		if err := do(); err != nil {
			return err
		}
	}
	return errs.Ended(ctx)
}

func (l *link) sync(ctx context.Context) error {
	for {
		if err := l.catchUp(ctx); err != nil {
			return err
		}
		if !l.postponed.Swap(false) {
			err := l.retryRefused(ctx)
			l.report(ctx)
			return errors.Join(err, l.refusalsError())
		}
		l.hurries.Store(true)
		if err := l.checkRestore(ctx); err != nil {
			return err
		}
	}
}

// catchUp returns when both clusters have what the other one had at the last meeting.
func (l *link) catchUp(ctx context.Context) error {
	return l.followBoth(ctx, func(s *side) uint64 { return s.checkedAt.Load() })
}

// link is a link that runs.
type link struct {
	a, b    side
	options Options

	linked    bool // the clusters were linked before, or that was accepted
	maxValue  int  // that both clusters take
	comparing *semaphore.Weighted
	active    atomic.Bool // there were changes since the last meeting
	postponed atomic.Bool // some changes wait for later ones
	hurries   atomic.Bool // they do not: otherwise Sync would not end while somebody writes all the time
	reporting sync.Mutex
	refused   refusalList
}

func open(ctx context.Context, a, b *skiff.DB, o Options) (*link, error) {
	if o.Resolve == nil {
		o.Resolve = Latest
	}
	if o.KeepDeletions == 0 {
		o.KeepDeletions = 30 * 24 * time.Hour
	}
	x, err := openSite(ctx, a)
	if err != nil {
		return nil, err
	}
	y, err := openSite(ctx, b)
	if err != nil {
		return nil, err
	}
	if x.id == y.id {
		return nil, errors.New("the partner is this cluster itself, or one was made from a copy of the other: 'skiff link renew' gives a copy an identity of its own")
	}
	l := &link{a: side{site: x}, b: side{site: y}, options: o, comparing: semaphore.NewWeighted(maxComparing)}
	l.a.peer, l.b.peer = &l.b, &l.a
	l.maxValue = math.MaxInt
	for _, s := range []*side{&l.a, &l.b} {
		s.lookahead = newLookahead()
		limits, err := s.db.Cluster().Limits(ctx)
		if err != nil {
			return nil, err
		}
		l.maxValue = min(l.maxValue, limits.MaxValueSize)
	}
	return l, l.load(ctx)
}

// load reads what the clusters remember of each other.
func (l *link) load(ctx context.Context) error {
	if err := l.loadRefused(ctx); err != nil {
		return err
	}
	sides := []*side{&l.a, &l.b}
	for _, s := range sides {
		if _, err := s.get(ctx, s.peerKey("progress", l.options.Prefix), &s.progress); err != nil {
			return err
		}
		if err := s.loadKnowledge(ctx, l.options.Prefix); err != nil {
			return err
		}
		if s.reached = s.progress.position; s.progress.Ahead != nil && s.progress.By == l.a.id && l.refused.count() > 0 {
			s.reached = *s.progress.Ahead
		}
	}
	l.linked = l.a.progress.Linked || l.b.progress.Linked // one of them may have a new id
	if err := l.checkRestore(ctx); err != nil {           // later than what they know of each other
		return err
	}
	for _, s := range sides {
		for _, received := range s.peer.knowledge {
			if received[s.id] > s.checkedAt.Load() {
				return renewAndRestart(ctx, s.site) // others have what it lacks
			}
		}
	}
	if l.a.progress.Linked && l.b.progress.Linked {
		return nil
	}
	for i, s := range sides {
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
	for _, s := range sides {
		s.progress.Linked = true
		if _, err := s.put(ctx, s.peerKey("progress", l.options.Prefix), &s.progress); err != nil {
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
