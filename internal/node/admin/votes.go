package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
)

// errMembersChanged means that the configuration has changed since a decision was made.
var errMembersChanged = errors.New("the membership has changed since the decision")

// Promote waits until a member has caught up, and makes it a voter, as [Leader.Change] does for a
// joining member. It fails if the configuration no longer equals expected.
func (l *Leader) Promote(ctx context.Context, address string, expected []raft.Server) error {
	if err := l.CatchUp(ctx, address); err != nil {
		return err
	}
	return l.Reconfigure(ctx, address, func(servers []raft.Server) (consensus.Change, error) {
		if !slices.Equal(servers, expected) {
			return consensus.Change{}, errMembersChanged
		}
		return consensus.Change{Kind: consensus.AddVoter, Server: address}, nil
	})
}

// Demote turns a voter into a standby: a nonvoter that the placement policy may promote again. It
// fails if the configuration no longer equals expected, on which the decision was based. The error
// is errs.ErrQuorum if the remaining responsive voters would not be a quorum. It waits until that
// quorum is in sync. To demote itself, the leader transfers leadership and returns
// consensus.ErrNotLeading; the new leader must then make the change.
func (l *Leader) Demote(ctx context.Context, address string, expected []raft.Server) error {
	if address == l.config.Address {
		return l.handOver(ctx)
	}
	if s, member := consensus.Find(l.Servers(), address); !member || s.Suffrage != raft.Voter {
		return nil // a read replica must not become a standby
	}
	if err := l.recordStandby(ctx, address); err != nil {
		return err
	}

	since := l.LastIndex() + 1
	demotion := membership.Change{Address: address}
	return l.reconfigureInSync(ctx, demotion, func(servers []raft.Server) (consensus.Change, error) {
		if !slices.Equal(servers, expected) {
			return consensus.Change{}, errMembersChanged
		}
		err := l.checkQuorumWithout(ctx, servers, address, since)
		return consensus.Change{Kind: consensus.DemoteVoter, Server: address}, err
	})
}

// recordStandby lets the placement policy promote a member.
func (l *Leader) recordStandby(ctx context.Context, address string) error {
	location := l.config.State.Location(address)
	location.Standby = true
	return l.recordLocation(ctx, address, location)
}

// handOver transfers the leadership before this node is demoted or removed. The next leader makes
// the change, because a leader that removes itself does not learn whether the change was committed.
func (l *Leader) handOver(ctx context.Context) error {
	err := l.HandOver(ctx)
	if errors.Is(err, errs.ErrQuorum) {
		return err
	}
	return errs.WithCause(consensus.ErrNotLeading, err) // the caller retries
}

// recordLocation records a member's region, zone and standby flag in the replicated state, if they
// differ from the stored ones.
func (l *Leader) recordLocation(ctx context.Context, address string, location command.Location) error {
	if l.config.State.Location(address) == location {
		return nil
	}
	return l.Propose(ctx, command.EncodeLocation(address, location))
}

// Locations keeps the members' regions and zones in the replicated state up to date. It runs on the
// leader. A member's location can change at each restart. The zero value is ready to use.
type Locations struct {
	recorded map[string]wire.Progress // per member, the process start whose location is recorded
}

// Update records the location of each member in addresses that is new or has restarted since the
// last call. addresses should contain only responsive members.
func (u *Locations) Update(ctx context.Context, l *Leader, addresses []string) (err error) {
	l.disks.keepOnly(l.Servers())

	before := u.recorded
	u.recorded = make(map[string]wire.Progress, len(addresses))
	for _, address := range addresses {
		current := l.config.Progress(address) // its data directory, process start and log position
		current.Term, current.Index = 0, 0    // compare only the fields that change with a restart
		recorded, known := before[address]
		sameProcess := known && recorded == current
		if sameProcess && address != l.config.Address { // this node's own location needs no request
			u.recorded[address] = current
			continue
		}
		if updateErr := l.updateLocation(ctx, address); updateErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w", address, updateErr))
			continue
		}
		u.recorded[address] = current
	}
	return err
}

// updateLocation asks a member for its region and zone, and whether it has a disk, and records them.
func (l *Leader) updateLocation(ctx context.Context, address string) error {
	h, err := l.helloForLocation(ctx, address)
	if err != nil {
		return err
	}
	l.disks.record(address, h)

	location := l.config.State.Location(address)
	location.Region, location.Zone = h.Region, h.Zone
	return l.recordLocation(ctx, address, location)
}

// helloForLocation asks a member for its self-description. For this node it sends no request, and
// fills in only what updateLocation needs.
func (l *Leader) helloForLocation(ctx context.Context, address string) (membership.Hello, error) {
	if address == l.config.Address {
		return membership.Hello{Region: l.config.Region, Zone: l.config.Zone, InMemory: l.config.InMemory}, nil
	}
	return l.Hello(ctx, address)
}
