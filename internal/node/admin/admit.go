package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
)

// Admit commits the log entry that makes a process the member at its address. The process is
// identified by its incarnation, the random ID of its data directory. A process takes no part in
// Raft before it is admitted. Admit runs on the leader. It returns the position of the end of the
// Raft log after that entry.
func (l *Leader) Admit(ctx context.Context, p membership.Process) (entry storage.Position, err error) {
	if err := mayAdmit(p, l.config.ClusterID(), consensus.Addresses(l.Servers())); err != nil {
		return entry, err
	}
	term, err := l.Term()
	if err != nil {
		return entry, err
	}

	// Ask the node at that address for its identity, to check that it is the process p.
	hello, err := l.Hello(ctx, p.Address)
	// warn once an hour
	if errors.Is(err, errs.ErrUnreachable) && ctx.Err() == nil && l.warned.First(p.Address, time.Hour) {
		l.config.Warn(membership.CannotReach(p.Address, err), "a member cannot be reached")
	}
	if err != nil {
		return entry, err
	}
	if hello.Incarnation != p.Identity.Incarnation {
		return entry, fmt.Errorf("%w: another process runs at %s", errs.ErrPeerRefused, p.Address)
	}

	// Blocking membership changes ensures that another process at the same address can be admitted
	// only after the position that Admit returns, see wire.Identity.
	done, err := l.HoldConfiguration(ctx, p.Address)
	if err != nil {
		return entry, err
	}
	defer done()

	// The member may have been removed meanwhile. If admitted now, it would stop waiting to be added,
	// but never receive the entry that has removed it.
	if err := mayAdmit(p, l.config.ClusterID(), consensus.Addresses(l.Servers())); err != nil {
		return entry, err
	}
	if err := l.CheckLevel(hello); err != nil {
		return entry, err
	}
	if err := l.Propose(ctx, command.EncodeAdmit(p.Address, p.Identity.Incarnation[:])); err != nil {
		return entry, err
	}

	// The match index belongs to an earlier process, whose log this process may not have.
	l.config.Raft.Transport.Match.Forget(raft.ServerID(p.Address))
	entry = storage.Position{Index: l.LastIndex(), Term: term}
	// Terms only increase. If the term is the same before and after LastIndex, the last entry has
	// that term.
	if termAfter, err := l.Term(); err != nil || termAfter != term {
		return entry, consensus.ErrNotLeading
	}
	return entry, nil
}

// mayAdmit returns an error unless the leader of the cluster with this ID and these members may
// admit process p. A new leader may briefly not know its cluster's ID; the process then retries.
func mayAdmit(p membership.Process, clusterID wire.ClusterID, members []string) error {
	switch {
	case !slices.Contains(members, p.Address):
		return fmt.Errorf("%w: %s", errs.ErrNotMember, p.Address)
	case clusterID.IsZero():
		return consensus.ErrNotLeading
	case clusterID != p.Cluster:
		return fmt.Errorf("%w: this is cluster %s, not %s", errs.ErrPeerRefused, clusterID, p.Cluster)
	}
	return nil
}
