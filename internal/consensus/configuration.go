package consensus

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// Servers returns the members of the latest configuration that this member has, committed or not.
func (r *Raft) Servers() []raft.Server {
	if r := r.raft.Load(); r != nil {
		return r.GetConfiguration().Configuration().Servers
	}
	return nil
}

// OtherVoters returns all voters but this member.
func (r *Raft) OtherVoters() []raft.Server {
	return slices.DeleteFunc(Voters(r.Servers()), func(s raft.Server) bool { return string(s.ID) == r.config.Self })
}

// IsOnlyVoter reports whether the cluster has no voter other than this member.
func (r *Raft) IsOnlyVoter() bool { return len(r.OtherVoters()) == 0 }

// Find returns the server at an address.
func Find(servers []raft.Server, address string) (_ raft.Server, found bool) {
	for _, s := range servers {
		if string(s.ID) == address {
			return s, true
		}
	}
	return raft.Server{}, false
}

// Voters returns the servers that can vote.
func Voters(servers []raft.Server) []raft.Server {
	return slices.DeleteFunc(slices.Clone(servers), func(s raft.Server) bool { return s.Suffrage != raft.Voter })
}

// Addresses returns the addresses of the servers.
func Addresses(servers []raft.Server) []string {
	all := make([]string, len(servers))
	for i, s := range servers {
		all[i] = string(s.ID)
	}
	return all
}

// Bootstrap creates a cluster of the given voters, by writing the initial configuration as the
// first entry of this member's log. It does nothing if the log has entries.
func (r *Raft) Bootstrap(ctx context.Context, voters []string) error {
	var c raft.Configuration
	for _, v := range voters {
		c.Servers = append(c.Servers, raft.Server{
			Suffrage: raft.Voter,
			ID:       raft.ServerID(v),
			Address:  raft.ServerAddress(v),
		})
	}

	err := r.await(ctx, func() error { return r.wait(r.raft.Load().BootstrapCluster(c)) })
	if errors.Is(err, raft.ErrCantBootstrap) {
		return nil // the log already has entries from a leader
	}
	return err
}

// Change changes one server in the configuration. The zero Change does nothing.
type Change struct {
	Kind   ChangeKind
	Server string // its address
	More   bool   // Reconfigure makes another change after this one
}

// ChangeKind is the kind of a [Change].
type ChangeKind uint8

// A server is added as a nonvoter. AddVoter promotes it, and DemoteVoter makes it a nonvoter again.
const (
	AddNonvoter ChangeKind = iota + 1
	AddVoter
	RemoveServer
	DemoteVoter
)

// Reconfigure makes a configuration change on the leader, and returns when it is committed. next
// chooses the change from the current configuration, and is called again after a change with More.
// No other change can happen in between. member is as for HoldConfiguration.
//
// next runs on the caller's goroutine, so that its error can explain a timeout. It must obey ctx.
func (r *Raft) Reconfigure(ctx context.Context, member string, next func([]raft.Server) (Change, error)) error {
	done, err := r.HoldConfiguration(ctx, member)
	if err != nil {
		return err
	}

	// A change cannot be withdrawn. So it blocks further ones, even after its caller has given up.
	var inFlight sync.WaitGroup
	defer func() {
		releasesLater := ctx.Err() != nil && r.pending.Go(func() { inFlight.Wait(); done() })
		if !releasesLater {
			done()
		}
	}()

	for {
		c, err := next(r.Servers())
		if err != nil {
			return lostLeadership(err)
		}

		inFlight.Add(1)
		err = r.await(ctx, func() error {
			defer inFlight.Done()
			return r.unlessTransferring(func() error { return r.commitChange(c) })
		})
		if err != nil || !c.More {
			return err
		}
	}
}

// LastPromotion returns the log index of the latest promotion that this member has committed as a
// leader, or 0.
func (r *Raft) LastPromotion() uint64 { return r.lastPromotion.Load() }

// commitChange makes a configuration change, and returns when it is committed.
//
// raft counts a new voter's replies only after it has written the change to its own log. If the
// reply arrives first, and the other voters are not a majority, the change stays uncommitted until
// the next entry. So commitChange appends a barrier entry if the commit takes longer than
// HeartbeatTimeout.
func (r *Raft) commitChange(c Change) error {
	leader := r.raft.Load()
	future := r.beginChange(leader, c)
	if future == nil {
		// The configuration needs no change. But it may stem from an earlier attempt that was never
		// committed, because this member has lost its leadership.
		return r.wait(leader.Barrier(0))
	}

	changed := make(chan error, 1)
	go func() {
		err := r.wait(future)
		if err == nil && c.Kind == AddVoter {
			r.lastPromotion.Store(future.Index())
		}
		changed <- err
	}()

	overdue := time.NewTimer(r.config.HeartbeatTimeout) // no grace: nothing fails
	defer overdue.Stop()
	select {
	case err := <-changed:
		return err
	case <-overdue.C:
		leader.Barrier(r.config.HeartbeatTimeout)
		return <-changed
	}
}

// beginChange submits a change to raft. It returns nil for the zero Change.
func (r *Raft) beginChange(leader *raft.Raft, c Change) raft.IndexFuture {
	id, address := raft.ServerID(c.Server), raft.ServerAddress(c.Server)
	const anyPrevIndex, noTimeout = 0, 0

	switch c.Kind {
	case AddNonvoter:
		return leader.AddNonvoter(id, address, anyPrevIndex, noTimeout)
	case AddVoter:
		return leader.AddVoter(id, address, anyPrevIndex, noTimeout)
	case DemoteVoter:
		return leader.DemoteVoter(id, anyPrevIndex, noTimeout)
	case RemoveServer:
		return leader.RemoveServer(id, anyPrevIndex, noTimeout)
	}
	return nil
}

// HoldConfiguration waits until no configuration change is in progress on this leader, and blocks
// further changes until done is called. member is the address on whose behalf the caller acts, or
// "". Voters go first; see changeQueue.
func (r *Raft) HoldConfiguration(ctx context.Context, member string) (done func(), err error) {
	t := r.changes.enter(member)
	done = func() { r.changes.exit(t, r.Servers()) }

	select {
	case <-t.granted:
		return done, nil
	case <-ctx.Done():
		done()
		return nil, r.config.Cause(ctx)
	}
}
