package skiff

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/kv/reach"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// CommitLevel says which members must have a write before it returns, see [DB.WithCommit].
type CommitLevel int

const (
	// CommitQuorum is the default: a majority of the voters has the write on disk.
	CommitQuorum CommitLevel = 0
	// CommitAll means that every voter has applied the write. The voters are those of the membership at
	// the write's place in the log.
	CommitAll CommitLevel = -1
)

// CommitZones means that members in n zones have applied the write, see [Options.Zone]. n is from 1 to 32,767.
// The voters at the write's place in the log count, and named members; members without a zone do not.
func CommitZones(n int) CommitLevel {
	if n < 1 || n > maxPlaces {
		return invalidLevel
	}
	return CommitLevel(n)
}

// CommitRegions means that members in n regions have applied the write, as [CommitZones] does for zones, see
// [Options.Region]. It needs feature level 5, see [LevelError].
func CommitRegions(n int) CommitLevel {
	if n < 1 || n > maxPlaces {
		return invalidLevel
	}
	return CommitLevel(n << regionShift)
}

// A CommitLevel has the number of zones in its lower bits, and that of regions above them.
const (
	regionShift              = 16
	maxPlaces                = 1<<15 - 1 // so that a CommitLevel of regions is an int of 32 bits
	invalidLevel CommitLevel = -2
)

// WithCommit returns a handle whose writes wait until they have reached a level, and until the members at
// the given addresses have applied them, whether these vote or not. Standbys and read replicas count only
// if they are named.
//
// Before a write, the handle checks that the required members can be reached. If not, it writes nothing
// and returns [ErrNotApplied], or [ErrUnknownOutcome] for a write with [WithToken]. If the write is applied
// but does not reach the level before its context ends, the error is [ErrNotEverywhere]: do not repeat the
// write. A [*CommitError] names the missing members. Invalid arguments make each write fail with
// [ErrRejected] and an [*OptionError].
func (db *DB) WithCommit(c CommitLevel, members ...string) *DB {
	view := *db
	view.commit = nil
	if c == CommitQuorum && len(members) == 0 {
		return &view
	}
	goal := &commitGoal{asking: make(chan struct{}, maxAsking), Goal: reach.Goal{All: c == CommitAll}}
	if c > 0 {
		goal.Zones, goal.Regions = int(c)&(1<<regionShift-1), int(c)>>regionShift
	}
	if c < CommitAll {
		goal.invalid = &OptionError{"CommitLevel", fmt.Sprintf("is not one: the number of zones or regions has to be from 1 to %d", maxPlaces)}
	}
	if len(members) > reach.MaxMembers {
		goal.invalid = &OptionError{"members", fmt.Sprintf("are %d, and may be %d", len(members), reach.MaxMembers)}
		members = nil
	}
	for _, m := range members {
		canonical, err := address.Canonical(m)
		if err != nil {
			goal.invalid = &OptionError{"members", err.Error()}
		}
		goal.Members = append(goal.Members, canonical)
	}
	view.commit = goal
	return &view
}

// CommitError names the members because of which a write did not reach the level of [DB.WithCommit].
type CommitError struct {
	Missing []string // their addresses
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

// commitGoal is how far the writes of a handle have to get.
type commitGoal struct {
	reach.Goal
	invalid error
	// asking bounds how many writes ask at the same time who has them. Each request waits at a node, and a client's
	// connection begins with room for 64.
	asking chan struct{}
}

// maxAsking is the capacity of commitGoal.asking.
const maxAsking = 16

// writeWithCommit applies a write, and returns when it has got far enough.
func (db *DB) writeWithCommit(ctx context.Context, w *session.Write) (session.Receipt, error) {
	if err := db.commit.invalid; err != nil {
		return session.Receipt{}, withCause(ErrRejected, err)
	}
	needed, err := db.checkReachable(ctx)
	switch {
	case err != nil && w.Token != nil: // it may have been applied before
		return session.Receipt{}, session.UnknownOutcome(*w.Token, err)
	case errors.Is(err, ErrUnsupported):
		return session.Receipt{}, err
	case err != nil:
		return session.Receipt{}, beforeWrite(err)
	}
	w.Keep = true
	r, err := db.backend.Write(ctx, w)
	if err != nil {
		return r, err
	}
	if db.applied != nil {
		db.applied()
	}
	if err := db.awaitGoal(ctx, r.Version, needed); err != nil {
		if w.Token != nil {
			return r, session.NotEverywhere(*w.Token, err)
		}
		return r, session.NotEverywhere(r.Kept.Token, err)
	}
	if r.Kept != nil {
		r.Kept.Forget()
	}
	return r, nil
}

// checkReachable returns the members that writes have to get to, and an error if one of them is known to be away.
func (db *DB) checkReachable(ctx context.Context) (needed []string, err error) {
	if db.commit.Regions > 0 { // members of earlier versions would ignore them
		if err := db.require(ctx, command.LevelRegions); err != nil {
			return nil, err
		}
	}
	able, err := db.commit.ask(ctx, db.backend, 0, 0)
	switch {
	case err != nil || able.Reached:
		return able.Needed, err
	case able.Never != "":
		return nil, &CommitError{able.Missing, able.Never}
	}
	return nil, fmt.Errorf("%w: %w", ErrUnreachable, &CommitError{able.Missing, "needed, and does not answer"})
}

// awaitGoal returns when a version has got far enough. It polls, so that the error
// can list the members that lack the version when ctx ends. Before the first answer, nobody counts as having the write.
func (db *DB) awaitGoal(ctx context.Context, version uint64, needed []string) error {
	missing := &CommitError{needed, "missing at"}
	for try := 0; ; try++ {
		wait := time.Second
		if end, ends := ctx.Deadline(); ends {
			wait = min(wait, time.Until(end)/2)
		}
		if wait < time.Millisecond || ctx.Err() != nil {
			return fmt.Errorf("%w: %w", cmp.Or(contextError(ctx), context.DeadlineExceeded), missing)
		}
		reply, err := db.commit.ask(ctx, db.backend, version, wait)
		switch {
		case err == nil && reply.Reached:
			return nil
		case err == nil && reply.Never != "":
			return &CommitError{reply.Missing, reply.Never}
		case err == nil:
			missing = &CommitError{stillMissing(missing.Missing, reply.Missing), "missing at"}
		case ctx.Err() == nil:
			return fmt.Errorf("%w: %w", err, missing)
		}
		_ = (session.RetryPolicy{Wait: wait / 64}).Pause(ctx, try, nil) // ctx is looked at above
	}
}

// ask asks who lacks a version, or who cannot be reached if that is 0.
func (g *commitGoal) ask(ctx context.Context, b backend, version uint64, wait time.Duration) (reach.Reply, error) {
	select {
	case g.asking <- struct{}{}:
		defer func() { <-g.asking }()
	case <-ctx.Done():
		return reach.Reply{}, contextError(ctx)
	}
	return requestReached.at(ctx, b, reach.Request{Goal: g.Goal, Version: version, Wait: wait})
}

// stillMissing drops members that an earlier reply reported as done. Close to the deadline, a member may be missing only
// because it had no time to answer.
func stillMissing(before, now []string) []string {
	still := slices.DeleteFunc(slices.Clone(now), func(m string) bool { return !slices.Contains(before, m) })
	if len(still) == 0 {
		return now
	}
	return still
}
