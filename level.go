package skiff

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// The feature level is a number in the replicated state. A new version of Skiff writes new kinds of
// log entries only when the cluster has reached their level, so that members with an older version
// never receive an entry that they cannot apply. internal/statemachine/command has the table of levels.
//
// When all members have answered, the leader raises the level to the highest one that all of them
// support. The level never falls: a node that does not support it does not start, and cannot join.
// A new cluster starts at the highest level that the initial members which are up support, at least
// a majority, so that new features work at once. The others are then treated like nodes that join.

// LevelError is the [ErrUnsupported] of a feature that needs a higher feature level than the
// cluster has.
type LevelError struct {
	Level   uint64 // the level that the feature needs
	Since   string // the first version of Skiff that supports it
	Current uint64 // the cluster's level
	// Behind are the members that do not support Level, and those that do not answer. The level
	// rises when they run Since or later.
	Behind []MemberStatus
}

func (e *LevelError) Error() string {
	members := make([]string, len(e.Behind))
	for i, m := range e.Behind {
		members[i] = address.Short(m.Address) + " does not answer"
		if m.Stats != nil {
			members[i] = address.Short(m.Address) + " runs Skiff " + m.Version
		}
	}
	return fmt.Sprintf("%v: it needs Skiff %s or later on all members (feature level %d, the cluster is at %d): %s",
		ErrUnsupported, e.Since, e.Level, e.Current, strings.Join(members, ", "))
}

func (e *LevelError) Unwrap() error { return ErrUnsupported }

// require returns when the cluster has reached a feature level. Each feature that needs a level
// calls it before it writes. The error is a [*LevelError] if some members do not support the level,
// or do not answer.
func (db *DB) require(ctx context.Context, level uint64) error {
	for try := 0; db.handle.level.Load() < level; try++ {
		current, behind, err := db.askLevel(ctx, level)
		switch {
		case err != nil:
			return beforeWrite(err)
		case current >= level:
			db.handle.level.Store(current)
			return nil
		case len(behind) > 0:
			return &LevelError{level, db.levels[level-1].Since, current, behind}
		}
		// All members support it, so the leader will raise it soon.
		if stop := (session.RetryPolicy{Wait: 20 * time.Millisecond}).Pause(ctx, try, nil); stop != nil {
			return withCause(ErrNotApplied, fmt.Errorf("%w: waiting for feature level %d", stop, level))
		}
	}
	return nil
}

// askLevel returns the cluster's feature level and, if that is below level, the members that
// prevent a higher one.
func (db *DB) askLevel(ctx context.Context, level uint64) (current uint64, behind []MemberStatus, err error) {
	stats, err := requestStats.at(ctx, db.backend, nil)
	if err != nil || stats.FeatureLevel >= level {
		return stats.FeatureLevel, nil, err
	}
	members, err := db.askPeers(ctx)
	for _, m := range members {
		if m.Stats == nil || m.Stats.SupportedLevel < level {
			behind = append(behind, m)
		}
		if m.Stats != nil { // the node that serves this handle may lag
			current = max(current, m.Stats.FeatureLevel)
		}
	}
	return current, behind, err
}

// watchLevel raises the feature level while this node leads. It returns when the cluster is at
// the highest level that this node supports.
func (n *Node) watchLevel() {
	for range syncutil.Every(n.life.Context, 2*n.options.ElectionTimeout) {
		if n.fsm.Level() >= n.options.levels.Latest().Number {
			return
		}
		if _, err := n.raft.Term(); err != nil {
			continue
		}
		members := n.memberList()
		if err := n.raiseLevel(n.life.Context, members, len(members)); err != nil {
			n.logger.Debug("the feature level has not risen", "err", err)
		}
	}
}

// raiseLevel raises the feature level, on the leader, to the highest one that all members support
// which answer. It fails if fewer than enough answer, and does nothing if the membership has
// changed meanwhile.
func (n *Node) raiseLevel(ctx context.Context, members []Member, enough int) error {
	lowest, answered := n.options.levels.Latest().Number, 0
	if n.fsm.Level() >= lowest {
		return nil
	}
	for _, a := range n.askMembers(ctx, members) {
		if a.status != nil {
			lowest = min(lowest, a.status.Stats.SupportedLevel)
			answered++
		}
	}
	switch {
	case answered < enough:
		return fmt.Errorf("%w: %d of %d members answer", ErrUnreachable, answered, len(members))
	case lowest <= n.fsm.Level():
		return nil
	}
	done, err := n.raft.HoldConfiguration(ctx)
	if err != nil {
		return err
	}
	defer done()
	if !slices.Equal(members, n.memberList()) {
		return nil // a new member may not support the level
	}
	_, err = n.replica.Propose(ctx, command.EncodeLevel(n.options.levels[lowest-1]))
	return err
}

// levelRisen is called by the state machine, and must not block.
func (n *Node) levelRisen(level uint64) {
	n.logger.Info("the feature level has risen", "level", level, "brings", n.options.levels[level-1].Brings)
	n.emit(LevelRaised{Level: level})
}

// refuseOutdated returns an error if a node does not support the cluster's feature level, or if other members may be too
// old to connect to it.
func (n *Node) refuseOutdated(h membership.Hello) error {
	level := n.fsm.Level()
	if _, group := address.SplitGroup(h.Address); group != "" && level < command.LevelGroups {
		return fmt.Errorf("%w: %w: %s is in a group, which needs Skiff %s or later on all members", ErrPeerRefused, ErrUnsupported,
			h.Address, command.SupportedLevels[command.LevelGroups-1].Since)
	}
	if h.Level >= level {
		return nil
	}
	return fmt.Errorf("%w: %w: %s runs %s, and the cluster is at feature level %d, which needs %s or later",
		ErrPeerRefused, ErrOutdated, h.Address, h.Version, level, n.options.levels[level-1].Since)
}
