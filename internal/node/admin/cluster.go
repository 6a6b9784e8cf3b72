package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/membership/placement"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// cluster is the interface to raft and to other nodes that the leader uses for admissions and
// membership changes. Tests replace it.
type cluster interface {
	// Term returns the term in which this node leads. It fails with consensus.ErrNotLeading.
	Term() (uint64, error)
	Servers() []raft.Server
	LastIndex() uint64
	// Propose blocks until a command is applied.
	Propose(ctx context.Context, cmd []byte) error
	// Barrier returns when all earlier entries are committed and applied.
	Barrier(ctx context.Context) error
	// HoldConfiguration waits until there is no other membership change, and blocks further ones
	// until done is called. If member is a voter, it goes ahead of most other changes.
	HoldConfiguration(ctx context.Context, member string) (done func(), err error)
	// Reconfigure makes the change that next chooses from the current configuration.
	Reconfigure(ctx context.Context, member string, next func([]raft.Server) (consensus.Change, error)) error
	// Unresponsive probes servers, and returns the addresses of the servers that have not
	// responded or are stalled. It returns early once the number of responses reaches enough.
	Unresponsive(ctx context.Context, servers []raft.Server, enough int) ([]string, error)
	// CountStored returns how many of the members have stored the log up to index.
	CountStored(members []string, index uint64) int
	// LastPromotion returns the index of the latest promotion that this node has committed, or 0.
	LastPromotion() uint64
	// HandOver transfers leadership to another voter, and waits until that voter is the leader. The
	// error is errs.ErrQuorum if there is no other voter.
	HandOver(ctx context.Context) error

	// Hello requests a node's identity and status, even if recent connections to it have failed.
	Hello(ctx context.Context, peer string) (membership.Hello, error)
	// HelloToJoiner is Hello for a node that is about to join. An error matches errs.ErrUnreachable
	// or errs.ErrPeerRefused. If the node is still starting, it also matches errs.ErrNotRunning, so
	// that the change is retried.
	HelloToJoiner(ctx context.Context, peer string) (membership.Hello, error)
	// AskPolicy reports whether a placement policy chooses the voters, and whether that policy now
	// wants the member with this address and location to be a voter.
	AskPolicy(address string, at command.Location) (hasPolicy, wantsVoter bool)
	// StoredPendingVoters returns the pending voters in the replicated state. It maps each address
	// to the log index of that node's admission.
	StoredPendingVoters() map[string]uint64
	// UpdatePendingVoters modifies the stored pending voters with a compare-and-swap. If another
	// update wins, such as a delayed update of an earlier leader, it calls change again with the
	// new map.
	UpdatePendingVoters(ctx context.Context, change func(all map[string]uint64)) error
	// CheckLevel returns an error if a node does not support the cluster's feature level.
	CheckLevel(membership.Hello) error
	// Notify prompts a node to ask this node about its membership.
	Notify(ctx context.Context, peer string) error
	// NotifyRemoved is Notify for a node that was removed. It does not wait for the reply, because
	// a node that misses the notification detects its removal by itself.
	NotifyRemoved(peer string)
	// AwaitReplicated blocks until a peer has applied everything that this node had applied before
	// the call.
	AwaitReplicated(ctx context.Context, peer string) error
}

// liveCluster implements cluster with the node's raft and connections. The interface documents the
// methods.
type liveCluster struct {
	*consensus.Raft
	*Leader
}

func (l liveCluster) Propose(ctx context.Context, cmd []byte) error {
	_, err := l.config.Replica.Propose(ctx, cmd)
	return err
}

func (l liveCluster) HandOver(ctx context.Context) error {
	const anyVoter = ""
	return l.TransferTo(ctx, anyVoter, l.config.Address)
}

func (l liveCluster) Hello(ctx context.Context, peer string) (membership.Hello, error) {
	return l.config.Hello(ctx, peer)
}

// HelloToJoiner requests the identity and status of a node that is about to join. It translates
// errors for the operator who has asked for the join.
func (l liveCluster) HelloToJoiner(ctx context.Context, peer string) (membership.Hello, error) {
	h, err := l.config.Hello(ctx, peer)
	switch {
	case err == nil:
		return h, nil
	case errors.Is(err, rpc.ErrOtherCluster):
		return h, fmt.Errorf("%w; to add it, move its directory away and start it with Options.Join or Options.AwaitJoin (--await-join)", err)
	case errors.Is(err, errs.ErrPeerRefused), errors.Is(err, errs.ErrUnreachable):
		return h, err
	case protocol.HasStopped(err) && !errors.Is(err, errs.ErrNotRunning): // a starting node also returns ErrNotRunning
		return h, protocol.RemoteStopped(errs.ErrUnreachable, peer, err)
	}
	return h, errs.Unreachable(peer, err)
}

func (l liveCluster) CheckLevel(h membership.Hello) error { return l.config.CheckLevel(h) }

// StoredPendingVoters returns the nonvoters whose promotion is deferred. It maps each address to
// the log index of the entry that admitted the node.
func (l liveCluster) StoredPendingVoters() map[string]uint64 { return l.config.PendingVoters() }

func (l liveCluster) UpdatePendingVoters(ctx context.Context, change func(all map[string]uint64)) error {
	return l.config.UpdatePendingVoters(ctx, change)
}

// AskPolicy asks the placement policy whether it wants the member as a voter. It assumes that all
// members are healthy, and that this member is a standby: a nonvoter that the policy may promote.
func (l liveCluster) AskPolicy(address string, at command.Location) (hasPolicy, wantsVoter bool) {
	p, hasPolicy := l.config.Policy()
	if !hasPolicy {
		return false, false
	}

	self := placement.Member{Address: address, Region: at.Region, Zone: at.Zone, Standby: true, Healthy: true}
	return true, p.Wants(append(l.placementMembers(address), self), address)
}

// placementMembers describes all members but one to the placement policy, as healthy.
func (l *Leader) placementMembers(except string) (members []placement.Member) {
	for _, s := range l.Servers() {
		if other := string(s.ID); other != except {
			location := l.config.State.Location(other)
			members = append(members, placement.Member{
				Address: other,
				Region:  location.Region,
				Zone:    location.Zone,
				Voter:   s.Suffrage == raft.Voter,
				Standby: location.Standby && !l.lacksDisk(other),
				Healthy: true,
			})
		}
	}
	return members
}

// Notify tells peer that its membership has changed, and that it should ask this node about it.
func (l liveCluster) Notify(ctx context.Context, peer string) error {
	return l.config.Replica.Notify(ctx, peer, protocol.MethodNotice, []byte(l.config.Address))
}

// NotifyRemoved calls Notify in the background. A node that misses the notification detects its
// removal by itself.
func (l liveCluster) NotifyRemoved(peer string) {
	l.config.Life.Tasks.Go(func() {
		ctx, cancel := sched.WithTimeout(l.config.Life.Context, l.config.RPCTimeout)
		defer cancel()
		if err := l.Notify(ctx, peer); err != nil {
			l.config.Logger.Debug("a removed node was not notified", "peer", peer, "err", err)
		}
	})
}

func (l liveCluster) AwaitReplicated(ctx context.Context, peer string) error {
	return l.config.Replica.WaitAppliedAt(ctx, peer, l.config.State.Applied())
}
