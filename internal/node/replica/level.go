package replica

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// Level implements [session.Config.Level]. A new member's state can lag far behind, while the member
// already forwards writes. So below [command.LevelOrder], Level asks the leader.
func (r *Replica) Level(ctx context.Context) (level uint64, err error) {
	if level := r.knownLevel(); level >= command.LevelOrder {
		return level, nil
	}

	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		level, err = r.serveLevel(ctx)
		return err
	}, func(ctx context.Context, leader string) (err error) {
		level, err = protocol.DecodeLevel(r.peers.Call(ctx, leader, protocol.MethodLevel, nil))
		if rpc.Answered(err) {
			return protocol.RemoteStopped(errs.ErrNoLeader, leader, protocol.DecodeError(err))
		}
		return protocol.NoAnswer(leader, err)
	})

	if level >= command.LevelOrder {
		r.leadersLevel.Store(level)
	}
	return level, err
}

// knownLevel returns the highest feature level that this node knows to be committed.
func (r *Replica) knownLevel() uint64 { return max(r.state.Level(), r.leadersLevel.Load()) }

// serveLevel returns the feature level on the leader, once it has applied the entries of earlier terms.
func (r *Replica) serveLevel(ctx context.Context) (uint64, error) {
	r.raft.AwaitReady(ctx)
	if _, err := r.raft.Term(); err != nil {
		return 0, err
	}
	return r.state.Level(), nil
}
