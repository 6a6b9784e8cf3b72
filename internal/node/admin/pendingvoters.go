package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// A node that joins on startup can be gone for good a minute later. For example, a container may
// get a new address and an empty disk at each start. If every such node became a voter, the dead
// voters would soon be a majority, and without a leader they could not be removed. So the node
// stays a nonvoter for as long as the cluster could not tolerate losing it as a voter. Such a
// member is a pending voter.

// pendingVoterTimeout is how long a pending voter, a nonvoter whose promotion is deferred, may be
// unresponsive before the leader removes it.
const pendingVoterTimeout = 24 * time.Hour

// responsesNeeded returns how many of the current voters must be responsive before a pending voter
// is promoted. That is a quorum of the enlarged configuration, so that the new voter can fail
// immediately. It is capped at all current voters, so that small clusters can grow. For example, it
// is 1 of 1, 3 of 3, 3 of 4, and 4 of 5.
func responsesNeeded(voters int) int { return min(voters, (voters+1)/2+1) }

// votesMissing returns how many responsive voters must be added until the responsive voters are a
// majority.
func votesMissing(voters, responsive int) int { return max(0, voters-2*responsive+1) }

// votersWithout returns the voters that are not at these addresses.
func votersWithout(servers []raft.Server, addresses ...string) []raft.Server {
	return slices.DeleteFunc(consensus.Voters(servers), func(s raft.Server) bool {
		return slices.Contains(addresses, string(s.ID))
	})
}

// promoteOrDefer promotes a node that has joined on startup, if enough voters are responsive.
// Otherwise it records the node as a pending voter: a nonvoter that the leader promotes later.
func (l *Leader) promoteOrDefer(ctx context.Context, address string) error {
	return l.Reconfigure(ctx, address, func(servers []raft.Server) (consensus.Change, error) {
		promote, err := promotion(servers, address)
		if alreadyVoter := promote == (consensus.Change{}); err != nil || alreadyVoter {
			return promote, err
		}

		voters := consensus.Voters(servers)
		needed := responsesNeeded(len(voters))
		unresponsive, err := l.Unresponsive(ctx, voters, needed)
		if err != nil || len(voters)-len(unresponsive) >= needed {
			return promote, err
		}
		return consensus.Change{}, l.recordPending(ctx, address, unresponsive)
	})
}

// recordPending stores a member as a pending voter (a nonvoter whose promotion is deferred), and
// warns about the unresponsive voters that delay it. It does nothing if the member is already
// pending.
func (l *Leader) recordPending(ctx context.Context, address string, unresponsive []string) error {
	if slices.Contains(l.PendingVoterAddresses(), address) {
		return nil
	}

	admitted, _ := l.config.State.Admitted(address)
	err := l.UpdatePendingVoters(ctx, func(all map[string]uint64) {
		l.prunePending(all)
		// The index of the entry that admitted the node tells it from later nodes at its address.
		all[address] = admitted.Index
	})
	if err != nil {
		return err
	}

	l.config.Warn(VotePending(unresponsive),
		"a node has joined as a nonvoter; its promotion is deferred", "member", address)
	return nil
}

// VotePending returns an error that explains why a pending voter has not been promoted, and what to
// do. unresponsive lists the voters that do not respond.
func VotePending(unresponsive []string) error {
	if len(unresponsive) == 0 {
		return errors.New("it will be promoted to a voter soon")
	}

	short := make([]string, len(unresponsive))
	for i, s := range unresponsive {
		short[i] = address.Short(s)
	}
	return fmt.Errorf("it waits for its vote, because voters do not answer: %s; remove those that will not come back, as in: skiff leave %s",
		strings.Join(short, ", "), shell.Quote(address.Argument(unresponsive[0])))
}

// PendingVoterAddresses returns the sorted addresses of the nonvoters whose promotion is deferred.
// It works on any node.
func (l *Leader) PendingVoterAddresses() []string {
	return slices.Sorted(maps.Keys(l.prunePending(l.StoredPendingVoters())))
}

// prunePending deletes the obsolete entries from a map of pending voters, and returns that map. The
// map's values are the log indexes of the entries that admitted the members. A map entry is
// obsolete if the member was removed, was promoted, or is a standby, which only the placement
// policy promotes. It is also obsolete if the admission index differs: a different node, such as a
// read replica, now has the address.
func (l *Leader) prunePending(pending map[string]uint64) map[string]uint64 {
	servers := l.Servers()
	maps.DeleteFunc(pending, func(address string, index uint64) bool {
		s, member := consensus.Find(servers, address)
		admitted, _ := l.config.State.Admitted(address)
		return !member || s.Suffrage == raft.Voter || index != admitted.Index ||
			l.config.State.Location(address).Standby
	})
	return pending
}

// clearPending cancels a member's deferred promotion, so that it stays a nonvoter.
func (l *Leader) clearPending(ctx context.Context, address string) error {
	if !slices.Contains(l.PendingVoterAddresses(), address) {
		return nil
	}
	return l.UpdatePendingVoters(ctx, func(all map[string]uint64) { delete(l.prunePending(all), address) })
}

// promotePending promotes the responsive pending voters (nonvoters whose promotion was deferred),
// if enough voters are responsive now. If a placement policy has been set, the policy decides
// instead. promotePending returns the unresponsive pending voters.
func (l *Leader) promotePending(ctx context.Context) (unresponsive []string) {
	pending := l.PendingVoterAddresses()
	if len(pending) == 0 {
		return nil
	}

	servers := l.Servers()
	down, err := l.Unresponsive(ctx, servers, len(servers))
	if err != nil {
		return nil
	}

	responsiveVoters := len(votersWithout(servers, down...))
	enoughResponsive := responsiveVoters >= responsesNeeded(len(consensus.Voters(servers)))
	var ready []string
	for _, address := range pending {
		hasPolicy, _ := l.AskPolicy(address, l.config.State.Location(address))
		if slices.Contains(down, address) {
			unresponsive = append(unresponsive, address)
		} else if enoughResponsive || hasPolicy {
			ready = append(ready, address)
		}
	}

	const onStartup = true // as for a node that joins on startup: the promotion may be deferred again
	l.retryAdd(ctx, ready, onStartup)
	return unresponsive
}

// promoteToReplace promotes pending voters (nonvoters whose promotion was deferred) if the
// remaining voters would otherwise have no quorum after the removal of the voter leaving.
func (l *Leader) promoteToReplace(ctx context.Context, leaving string) {
	pending := l.PendingVoterAddresses()
	servers := l.Servers()
	if s, _ := consensus.Find(servers, leaving); len(pending) == 0 || s.Suffrage != raft.Voter {
		return
	}

	down, err := l.Unresponsive(ctx, servers, len(servers))
	if err != nil {
		return
	}

	pending = slices.DeleteFunc(pending, func(n string) bool { return slices.Contains(down, n) || l.lacksDisk(n) })
	remaining := votersWithout(servers, leaving)
	responsive := votersWithout(servers, append(down, leaving)...)
	missing := votesMissing(len(remaining), len(responsive))
	if missing <= len(pending) { // otherwise promoting them would not restore the quorum
		const onStartup = false // promote them although voters are unresponsive
		l.retryAdd(ctx, pending[:missing], onStartup)
	}
}

// retryAdd repeats the join of each pending voter, in order to promote it. With onStartup, the join
// promotes a member only if enough voters are responsive, see promoteOrDefer. A pending voter can
// be responsive and still fail to catch up, so the whole call has a timeout. Otherwise it could
// block 'skiff leave'. The leader retries later.
func (l *Leader) retryAdd(ctx context.Context, pending []string, onStartup bool) {
	ctx, cancel := sched.WithTimeout(ctx, 2*l.config.RPCTimeout)
	defer cancel()

	var adding sync.WaitGroup
	for _, address := range pending {
		adding.Go(func() {
			if err := l.add(ctx, membership.Change{
				Op:        membership.OpJoin,
				Address:   address,
				OnStartup: onStartup,
			}); err != nil {
				l.config.Logger.Info("failed to promote a pending voter", "member", address, "err", err)
			}
		})
	}
	adding.Wait()
}

// PendingVoters promotes and removes pending voters, the nonvoters whose promotion is deferred,
// while this node is the leader. The zero value is ready to use.
type PendingVoters struct {
	unresponsiveSince map[string]time.Time // when each pending voter was first seen to be unresponsive
}

// Update promotes pending voters where possible, and removes any that have been unresponsive for
// pendingVoterTimeout. Call it periodically.
func (u *PendingVoters) Update(ctx context.Context, l *Leader) {
	before := u.unresponsiveSince
	u.unresponsiveSince = map[string]time.Time{}

	for _, address := range l.promotePending(ctx) {
		since, known := before[address]
		if !known {
			since = time.Now()
		}
		u.unresponsiveSince[address] = since
		if time.Since(since) < pendingVoterTimeout {
			continue
		}

		if err := l.Change(ctx, membership.Change{Op: membership.OpLeave, Address: address}); err != nil {
			l.config.Logger.Info("failed to remove an unresponsive pending voter", "member", address, "err", err)
			continue
		}
		l.config.Logger.Info("removed an unresponsive pending voter", "member", address, "for", pendingVoterTimeout)
	}
}
