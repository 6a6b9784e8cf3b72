package skiff

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// The feature level is a number in the replicated state, comparable to etcd's cluster version. A
// new version of Skiff writes new kinds of log entries only after the cluster has reached their
// level, so older members never receive an entry that they cannot apply.
// internal/statemachine/command defines the levels.
//
// A new leader raises the level to command.MinLevel before it serves, and members that lack that
// level stop. Once all members have responded, the leader raises the level to the highest level that
// all of them support. The level never decreases: a node that does not support it cannot start or
// join. A new cluster starts at the highest level supported by the initial members that are up (at
// least a majority), so that new features work immediately. The remaining initial members are then
// treated like joining nodes.
//
// Only a leader of 0.20.0 serves below command.MinLevel. Its state machine would apply writes with
// another meaning, and without checking roles, so this version sends it none; see DB.awaitMinLevel.

// LevelError is an [ErrUnsupported] that reports a feature which needs a higher feature level than
// the cluster has. The feature level is the cluster-wide version: the leader raises it
// automatically once all members support the higher level. A new cluster starts at the lowest level
// of the initial members that are up at its first election.
//
// This version needs level 10 for all writes. Under a leader of 0.20.0 that is below that level, they
// fail with [ErrNotApplied] and a LevelError. A leader of this version raises the level to 10 at once.
type LevelError struct {
	Level   uint64 // the level that the feature needs
	Since   string // the first version of Skiff that supports it
	Current uint64 // the cluster's level
	// Behind lists the members that do not support Level or are unreachable. The level rises once
	// they all run version Since or later.
	Behind []MemberStatus
}

func (e *LevelError) Error() string {
	members := make([]string, len(e.Behind))
	for i, m := range e.Behind {
		members[i] = address.Short(m.Address) + " is unreachable"
		if m.Stats != nil {
			members[i] = address.Short(m.Address) + " runs Skiff " + m.Version
		}
	}

	text := fmt.Sprintf("%v: it needs Skiff %s or later on all members (feature level %d, the cluster is at %d): %s",
		ErrUnsupported, e.Since, e.Level, e.Current, strings.Join(members, ", "))
	if e.Level <= command.MinLevel {
		text += "; upgrade or remove those members, or restart the voters one by one with " + Version +
			", whose first leader raises the level, and stops the members that lack it"
	}
	return text
}

func (e *LevelError) Unwrap() error { return ErrUnsupported }

// requireLevel is [DB.awaitLevel] before a write, whose errors need an outcome.
func (db *DB) requireLevel(ctx context.Context, level uint64) error {
	if err := db.awaitLevel(ctx, level); err != nil {
		return errorBeforeWrite(err)
	}
	return nil
}

// awaitMinLevel is [DB.awaitLevel] for the lowest level at which this version serves.
func (db *DB) awaitMinLevel(ctx context.Context) error {
	return db.awaitLevel(ctx, db.levels.Min().Number)
}

// awaitLevel waits until the cluster has reached a feature level, the cluster-wide version. The
// error is a [*LevelError] if some members do not support the level or are unreachable.
func (db *DB) awaitLevel(ctx context.Context, level uint64) error {
	for try := 0; db.handle.knownLevel.Load() < level; try++ {
		current, behind, err := db.askLevel(ctx, level)
		switch {
		case err != nil:
			return err
		case current >= level:
			db.handle.knownLevel.Store(current)
			return nil
		case len(behind) > 0:
			// db.levels starts at level 1.
			return &LevelError{Level: level, Since: db.levels[level-1].Since, Current: current, Behind: behind}
		}

		// All members support the level, so the leader will raise it soon.
		if stop := (session.RetryPolicy{Wait: 20 * time.Millisecond}).Pause(ctx, try, nil); stop != nil {
			return fmt.Errorf("%w: waiting for feature level %d", stop, level)
		}
	}
	return nil
}

// askLevel returns the cluster's feature level. If the serving node reports less than level, it
// also returns the members that block the upgrade.
func (db *DB) askLevel(ctx context.Context, level uint64) (current uint64, behind []MemberStatus, err error) {
	current, err = requestLevel.send(ctx, db.backend, nil)
	if err != nil {
		return 0, nil, cmp.Or(db.refuseOldNode(ctx), err)
	}
	if current >= level {
		return current, nil, nil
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

// refuseOldNode returns [ErrOutdated] if the serving node is known to be too old for this version.
func (db *DB) refuseOldNode(ctx context.Context) error {
	stats, _ := requestStats.send(ctx, db.backend, nil) // after an error, there is no version
	if !membership.IsTooOld(stats.Version) {
		return nil
	}
	return fmt.Errorf("%w: the node runs %s, and this client needs %s or later; upgrade the cluster first",
		ErrOutdated, stats.Version, wire.OldestPeer)
}

// awaitMinLevel is [DB.awaitMinLevel] for each write at this node. It usually creates no handle.
func (n *Node) awaitMinLevel(ctx context.Context) error {
	if max(n.fsm.Level(), n.shared.knownLevel.Load()) >= n.options.levels.Min().Number {
		return nil
	}
	return n.DB().awaitMinLevel(ctx)
}

// raiseToMinLevel runs on a new leader, before it serves.
func (n *Node) raiseToMinLevel(ctx context.Context) error {
	level := n.options.levels.Min()
	if n.fsm.Level() >= level.Number {
		return nil
	}

	_, err := n.replica.Propose(ctx, command.EncodeLevel(level))
	return err
}

// watchLevel raises the feature level while this node leads. It returns when the cluster is at
// the highest level that this node supports.
func (n *Node) watchLevel() {
	for range syncutil.Every(n.life.Context, 2*n.options.ElectionTimeout) {
		if n.fsm.Level() >= n.options.levels.Latest().Number {
			return
		}
		if _, err := n.raft.Term(); err != nil { // this node does not lead, or is not ready to serve
			continue
		}

		members := n.memberList()
		if err := n.raiseLevel(n.life.Context, members, len(members)); err != nil {
			n.logger.Debug("feature level not raised", "err", err)
		}
	}
}

// raiseLevel runs on the leader. It raises the feature level to the highest level that all
// responding members support. It fails if fewer than minAnswers members respond, and does nothing
// if the membership changes during the call.
func (n *Node) raiseLevel(ctx context.Context, members []Member, minAnswers int) error {
	commonLevel := n.options.levels.Latest().Number
	if n.fsm.Level() >= commonLevel {
		return nil
	}

	answered := 0
	for _, a := range n.askMembers(ctx, members) {
		if a.status != nil {
			commonLevel = min(commonLevel, a.status.Stats.SupportedLevel)
			answered++
		}
	}
	switch {
	case answered < minAnswers:
		return fmt.Errorf("%w: only %d of %d members responded", ErrUnreachable, answered, len(members))
	case commonLevel <= n.fsm.Level():
		return nil
	}

	// Block membership changes while the new level is proposed.
	done, err := n.raft.HoldConfiguration(ctx, "" /* no member */)
	if err != nil {
		return err
	}
	defer done()
	if !slices.Equal(members, n.memberList()) {
		return nil // a new member may not support the level
	}

	_, err = n.replica.Propose(ctx, command.EncodeLevel(n.options.levels[commonLevel-1]))
	return err
}

// levelRaised logs a new feature level, and emits LevelRaised. The state machine calls it, so it
// must not block.
func (n *Node) levelRaised(level uint64) {
	n.logger.Info("feature level raised", "to", level, "brings", n.options.levels[level-1].Brings)
	n.emit(LevelRaised{Level: level})
}

// refuseOldVoters keeps this node from starting beside a voter that is too old. From the minimum
// feature level on, such a voter stops by itself.
func (n *Node) refuseOldVoters(ctx context.Context) error {
	if n.fsm.Level() >= n.options.levels.Min().Number {
		return nil
	}
	return n.member.Bootstrapper.RefuseOldVoters(ctx)
}

// refuseOutdated checks h, the self-description of a joining node. It returns an error if that node
// does not support the cluster's feature level.
func (n *Node) refuseOutdated(h membership.Hello) error {
	level := n.fsm.Level()
	if h.Level >= level {
		return nil
	}
	return fmt.Errorf("%w: %w: %s runs %s, and the cluster is at feature level %d, which needs %s or later",
		ErrPeerRefused, ErrOutdated, h.Address, h.Version, level, n.options.levels[level-1].Since)
}
