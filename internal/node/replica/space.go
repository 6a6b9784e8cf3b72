package replica

import (
	"context"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/node/diskspace"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// newSpaceGuard returns the guard with which the leader refuses commands when the disks are full.
func (r *Replica) newSpaceGuard(wg *syncutil.Group) *diskspace.Guard {
	return diskspace.NewGuard(diskspace.Config{Voters: r.voters, Ask: r.askSpace, Tasks: wg})
}

// checkSpace returns an [errs.ErrNoSpace] if too few voters have disk space for a command.
func (r *Replica) checkSpace(ctx context.Context, cmd []byte) error {
	return r.spaceGuard.Admit(ctx, len(cmd), func() diskspace.Cost {
		c, err := command.Decode(cmd)
		if err != nil {
			return diskspace.DataCost
		}
		storedSize := func(key []byte) (int, bool) {
			_, size, err := r.state.Store().Version(key)
			return size, err == nil
		}
		return diskspace.CostOf(c, storedSize)
	})
}

func (r *Replica) voters() (addresses []string) {
	for _, s := range r.raft.Servers() {
		if s.Suffrage == raft.Voter {
			addresses = append(addresses, string(s.ID))
		}
	}
	return addresses
}

// askSpace returns a voter's report on its disk space.
func (r *Replica) askSpace(voter string) (report diskspace.Report, err error) {
	if voter == r.config.Address {
		return r.config.Space(), nil
	}
	if r.raft.Transport.Unreachable(raft.ServerID(voter)) { // do not dial a voter that is down; raft already does
		return report, errs.ErrUnreachable
	}
	ctx, cancel := sched.WithTimeout(r.ctx, r.config.RPCTimeout)
	defer cancel()
	reply, err := r.peers.Call(ctx, voter, protocol.MethodSpace, nil)
	if err == nil {
		err = msgpackutil.Unmarshal(reply, &report)
	}
	return report, err
}

func (r *Replica) serveSpace(context.Context) (diskspace.Report, error) { return r.config.Space(), nil }
