package replica

import (
	"context"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc"
)

// Level returns the cluster's feature level, or a lower one that is at least [command.MinLevel]. Below
// that, this node's state proves nothing: it can lag far behind, or a new leader is about to raise
// the level. Level then asks the leader, and retries until one serves.
func (r *Replica) Level(ctx context.Context) (uint64, error) {
	for try := 0; ; try++ {
		changed := r.LeaderChanged()
		if level := r.state.Level(); level >= r.config.Levels.Min().Number {
			return level, nil
		}

		level, err := r.askLevel(ctx)
		if err == nil {
			return level, nil
		}
		if stop := r.PauseForLeader(ctx, try, changed); stop != nil {
			return 0, session.GaveUp(stop, err)
		}
	}
}

// askLevel makes one attempt to get the leader's feature level.
func (r *Replica) askLevel(ctx context.Context) (level uint64, err error) {
	err = r.AtLeader(ctx, func(ctx context.Context) (err error) {
		level, err = r.serveLevel(ctx)
		return err
	}, func(ctx context.Context, leader string) error {
		reply, err := r.peers.Call(ctx, leader, protocol.MethodLevel, nil)
		if rpc.Answered(err) {
			return protocol.RemoteStopped(errs.ErrNoLeader, leader, protocol.DecodeError(err))
		}
		if err != nil {
			return protocol.NoAnswer(leader, err)
		}
		return msgpackutil.Unmarshal(reply, &level)
	})
	return level, err
}

// serveLevel returns the feature level on the leader, once it has applied the entries of earlier terms.
func (r *Replica) serveLevel(ctx context.Context) (uint64, error) {
	r.raft.AwaitReady(ctx)
	if _, err := r.raft.Term(); err != nil {
		return 0, err
	}
	return r.state.Level(), nil
}
