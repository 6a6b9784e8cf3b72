package skiff

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// CommitLevel sets which members must acknowledge a write before the write returns; see
// [DB.WithCommit].
type CommitLevel int

const (
	// CommitQuorum is the default: a majority of the voters has the write on disk.
	CommitQuorum CommitLevel = 0
	// CommitAll waits until every voter has applied the write. It uses the membership at the
	// write's log index.
	CommitAll CommitLevel = -1
)

// CommitZones returns a level that waits until members in n different zones have applied the write;
// see [Options.Zone]. n must be from 1 to 32,767. The level counts the voters at the write's log
// index and the members passed to [DB.WithCommit]. Members without a zone do not count.
func CommitZones(n int) CommitLevel {
	if n < 1 || n > maxFailureDomains {
		return invalidLevel
	}
	return CommitLevel(n)
}

// CommitRegions is like [CommitZones], but counts regions; see [Options.Region].
func CommitRegions(n int) CommitLevel {
	if n < 1 || n > maxFailureDomains {
		return invalidLevel
	}
	return CommitLevel(n << regionShift)
}

// A positive CommitLevel stores the number of zones in its low 16 bits, and the number of regions
// in the bits above.
const (
	regionShift                   = 16
	zoneMask                      = 1<<regionShift - 1
	maxFailureDomains             = 1<<15 - 1 // keeps a CommitLevel of regions within a 32-bit int
	invalidLevel      CommitLevel = -2
)

// WithCommit returns a handle whose writes wait until they have reached commit level c. They also
// wait until the members at the given addresses, voters or not, have applied them. Standbys and
// read replicas count only if they are listed in members.
//
// Before each write, the handle checks that the required members are reachable. If they are not, it
// writes nothing and returns [ErrNotApplied], or [ErrUnknownOutcome] for a write with [WithToken].
// The check takes [Timing.RPCTimeout] if a member does not respond, so give a fallback write a
// deadline of its own.
//
// If the write is applied but its context is done before it reaches the level, the error is
// [ErrNotEverywhere]; do not repeat the write. A [*CommitError] lists the missing members. Invalid
// arguments make every write fail with [ErrRejected] and an [*OptionError].
//
// [DB.Resolve], the end of a lease, and a transaction that writes nothing do not wait for the level.
// An empty [DB.WriteIf] waits for all earlier writes.
func (db *DB) WithCommit(c CommitLevel, members ...string) *DB {
	derived := *db
	derived.commitGoal = nil
	if c == CommitQuorum && len(members) == 0 {
		return &derived
	}

	goal := &commitGoal{All: c == CommitAll}
	if c > 0 { // from CommitZones or CommitRegions
		goal.Zones = int(c) & zoneMask
		goal.Regions = int(c) >> regionShift
	}
	if c <= invalidLevel {
		goal.invalid = &OptionError{"CommitLevel",
			fmt.Sprintf("is invalid: the number of zones or regions must be from 1 to %d", maxFailureDomains)}
	}

	if len(members) > commitlevel.MaxMembers {
		goal.invalid = &OptionError{"members",
			fmt.Sprintf("has %d addresses; the limit is %d", len(members), commitlevel.MaxMembers)}
		members = nil
	}
	for _, m := range members {
		canonical, err := address.Canonical(m)
		if err != nil {
			goal.invalid = &OptionError{"members", err.Error()}
		}
		goal.Members = append(goal.Members, canonical)
	}

	derived.commitGoal = goal
	return &derived
}

// CommitError lists the members that kept a write from reaching the level set by [DB.WithCommit].
type CommitError struct {
	Missing []string // addresses of the members
	Reason  string
}

func (e *CommitError) Error() string {
	if len(e.Missing) == 0 {
		return e.Reason
	}

	short := make([]string, len(e.Missing))
	for i, m := range e.Missing {
		short[i] = address.Short(m)
	}
	return e.Reason + ": " + strings.Join(short, ", ")
}

// commitGoal is the parsed form of the arguments of [DB.WithCommit].
type commitGoal struct {
	commitlevel.Goal
	invalid error // if set, the arguments were invalid, and each write fails with this error
}

// checkReachable returns the members that must apply a write. It fails if the commit level cannot
// be met, for example because one of these members is known to be unreachable.
func (db *DB) checkReachable(ctx context.Context) (needed []string, err error) {
	if ctx.Err() != nil { // each dial would fail, and blame a healthy member
		return nil, contextError(ctx)
	}

	reply, err := db.commitGoal.query(ctx, db.backend, 0 /* version */, 0 /* wait */) // asks about a future write
	switch {
	case err != nil || reply.Reached:
		return reply.Needed, err
	case reply.Never != "": // Never says why waiting cannot help
		return nil, &CommitError{Missing: reply.Missing, Reason: reply.Never}
	case ctx.Err() == context.Canceled: // unlike a timeout, that says nothing about the members
		return nil, contextError(ctx)
	}
	return nil, fmt.Errorf("%w: %w", ErrUnreachable,
		&CommitError{Missing: reply.Missing, Reason: "required for the commit level"})
}

// awaitCommitLevel waits until a version has reached the commit level. It polls, so that the error
// can list the members that still lack the version when ctx expires. Until the first reply, all
// needed members count as missing.
func (db *DB) awaitCommitLevel(ctx context.Context, version uint64, needed []string) error {
	missing := &CommitError{Missing: needed, Reason: "missing at"}
	for try := 0; ; try++ {
		// Each query is a long poll. It uses at most half of the remaining time, so that its reply
		// arrives before the deadline.
		wait := time.Second
		if deadline, hasDeadline := ctx.Deadline(); hasDeadline {
			wait = min(wait, time.Until(deadline)/2)
		}
		if wait < time.Millisecond || ctx.Err() != nil {
			return fmt.Errorf("%w: %w", cmp.Or(contextError(ctx), context.DeadlineExceeded), missing)
		}

		reply, err := db.commitGoal.query(ctx, db.backend, version, wait)
		switch {
		case err == nil && reply.Reached:
			return nil
		case err == nil && reply.Never != "": // Never says why the level cannot be reached at all
			return &CommitError{Missing: reply.Missing, Reason: reply.Never}
		case err == nil:
			missing = &CommitError{Missing: stillMissing(missing.Missing, reply.Missing), Reason: "missing at"}
		case ctx.Err() == nil:
			return fmt.Errorf("%w: %w", err, missing)
		}

		backoff := session.RetryPolicy{Wait: wait / 64} // short compared with the poll
		_ = backoff.Pause(ctx, try, nil)                // the next iteration checks ctx
	}
}

// query asks the node which required members have not applied a version. The node waits up to the
// duration wait for them. With version 0, query asks which required members are unreachable.
func (g *commitGoal) query(
	ctx context.Context, b backend, version uint64, wait time.Duration,
) (commitlevel.Reply, error) {
	return b.Reached(ctx, commitlevel.Request{Goal: g.Goal, Version: version, Wait: wait})
}

// stillMissing returns the members that both the earlier and the latest reply report as missing. If
// there are none, it returns latest. Close to the deadline, the latest reply may list a member only
// because that member had no time to respond.
func stillMissing(earlier, latest []string) []string {
	still := slices.DeleteFunc(slices.Clone(latest), func(m string) bool { return !slices.Contains(earlier, m) })
	if len(still) == 0 {
		return latest
	}
	return still
}
