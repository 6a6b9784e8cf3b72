package skiff

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/descriptors"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership/placement"
	"github.com/skiffdb/skiff/internal/node/admin"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

// The failure domains for [Placement.Survive].
const (
	SurviveNode   = placement.Node
	SurviveZone   = placement.Zone
	SurviveRegion = placement.Region
)

// Placement is the policy by which a cluster chooses its voters and its leader. The leader enforces
// it: it replaces lost voters with standbys, and spreads the voters across zones and regions
// ([Options.Zone]). Standbys are all nonvoters, except for members that joined as read replicas
// ([AsNonvoter]). An in-memory standby is not promoted while a voter has a disk.
//
// The leader makes one change at a time. To replace a live voter, it promotes a standby first. To
// replace a lost voter, it demotes that voter first. It never demotes a voter if the remaining live
// voters would lose quorum. If there is no standby, a lost voter keeps its vote, so that it counts
// again when it comes back.
//
// A live voter that leaves the cluster ([Node.Leave], [Options.LeaveOnStop]) first passes its vote
// to a standby. Voters that then miss all heartbeats for HeartbeatTimeout are replaced too, without
// a wait for ReplaceAfter.
type Placement struct {
	// Voters is the target number of voters, at least three. With fewer members, the leader chooses
	// the number that tolerates the most failures, such as three voters for four members in three
	// zones.
	Voters int `json:"voters"`

	// Survive is the failure domain whose loss the cluster should survive: [SurviveNode] (the
	// default), [SurviveZone] or [SurviveRegion]. As far as the members allow, a majority of the
	// voters then remains after the loss of any one zone or region.
	Survive string `json:"survive"`

	// Prefer lists the preferred regions for the leader, best first. Leadership returns to a region
	// once a voter there has been reachable for ReplaceAfter.
	Prefer []string `json:"prefer,omitempty"`

	// ReplaceAfter is how long a member must be unreachable, or far behind the leader, before it is
	// replaced. A member that comes back must be reachable for the same time before it can be
	// promoted. A new leader makes no changes for nearly twice this time. The leader also waits
	// this long after the voters were changed outside the policy. Default 10 s; the leader uses at
	// least four times its HeartbeatTimeout.
	ReplaceAfter time.Duration `json:"replace_after"`

	// RemoveAfter is how long a member must be unreachable before the leader removes it. Voters
	// without a replacement are not removed. The timer restarts with each new leader. The value
	// must be at least one minute, and at least ReplaceAfter. Default 0: never.
	RemoveAfter time.Duration `json:"remove_after,omitempty"`
}

// PlacementPlan describes the leader's next change under the [Placement] policy, and any violations
// of the policy. The policy is satisfied if all fields except Lost are empty.
type PlacementPlan struct {
	// Change is "promote", "demote", "transfer" (of leadership to the member), "remove", or empty.
	Change  string `json:"change,omitempty"`
	Address string `json:"address,omitempty"` // the member to be changed
	Reason  string `json:"reason,omitempty"`

	// Degraded explains why the policy is not satisfied: a single failure would cost the quorum,
	// there are too few voters, a member has no zone or region, or a preferred region has no
	// members. It is empty if the policy is satisfied.
	Degraded string `json:"degraded,omitempty"`

	// Waiting lists the timeouts that the leader is waiting out before it considers a member lost
	// or recovered.
	Waiting []string `json:"waiting,omitempty"`

	// Lost lists the members that have been unreachable, or far behind the leader, for
	// [Placement.ReplaceAfter]. A lost voter stays a voter if it has no replacement. Degraded can
	// still be empty then, if the remaining voters satisfy [Placement.Survive].
	Lost []string `json:"lost,omitempty"`
}

// The policy is stored under extension keys, which only admins can write.
const (
	placementExtension = keyspace.PlacementExtension
	placementKey       = "policy"
	// placementSetKey marks that the policy was ever set or cleared, so that Options.Placement does
	// not restore a cleared policy. A stored policy may lack this mark.
	placementSetKey = "set"
)

// SetPlacement sets the cluster's placement policy. The zero Placement removes the policy, and
// leaves the current voters unchanged. A policy that no set of members could satisfy is refused
// with an [*OptionError]. A policy that the current members cannot satisfy is enforced as far as
// possible; see [Cluster.PlacementPlan]. After either, [Options.Placement] has no effect.
func (c Cluster) SetPlacement(ctx context.Context, p Placement) error {
	batch, err := p.batch()
	if err == nil {
		_, err = c.db.WithoutTTL().Extension(placementExtension).WriteIf(ctx, batch)
	}
	return err
}

func (p Placement) isZero() bool {
	return p.Voters == 0 && p.Survive == "" && len(p.Prefer) == 0 && p.ReplaceAfter == 0 && p.RemoveAfter == 0
}

func (p Placement) withDefaults() Placement {
	setDefault(&p.Survive, SurviveNode)
	setDefault(&p.ReplaceAfter, 10*time.Second)
	return p
}

// batch returns the write that stores p with its defaults, or an *OptionError.
func (p Placement) batch() (*leveldb.Batch, error) {
	batch := new(leveldb.Batch)
	batch.Put([]byte(placementSetKey), nil)
	if p.isZero() {
		batch.Delete([]byte(placementKey))
		return batch, nil
	}

	p = p.withDefaults()
	if err := placement.Policy(p).Check(); err != nil {
		return nil, &OptionError{"Placement", err.Error()}
	}
	encoded, err := json.Marshal(p)
	batch.Put([]byte(placementKey), encoded)
	return batch, err
}

func (p Placement) validate() error {
	_, err := p.batch()
	return err
}

// storeInitialPlacement stores Options.Placement as soon as this node leads, so that joining nodes
// become standbys. It returns once the policy was set or cleared, or when the node stops.
func (n *Node) storeInitialPlacement() {
	batch, err := n.options.Placement.batch()
	if err != nil || n.options.Placement.isZero() { // New has refused an invalid policy
		return
	}

	exists := func(key string) bool {
		_, _, err := n.fsm.Get(keyspace.Extension(placementExtension).Name([]byte(key)), nil)
		return err == nil
	}
	ctx, db := n.life.Context, n.DB().Extension(placementExtension)
	defer n.warnIfPlacementIgnored(ctx)

	for ctx.Err() == nil && !exists(placementKey) && !exists(placementSetKey) {
		leaderChanged := n.replica.LeaderChanged()
		if n.raft.IsLeader() {
			bounded, cancel := sched.WithTimeout(ctx, n.options.RequestTimeout)
			_, err := db.WriteIf(bounded, batch, IfAbsent([]byte(placementKey)), IfAbsent([]byte(placementSetKey)))
			cancel()
			if err == nil || errors.Is(err, ErrConflict) {
				return
			}
			if ctx.Err() == nil && n.logLimiter.First("initial placement", time.Minute) {
				n.warn(err, "cannot store the placement policy yet; retrying")
			}
		}

		select {
		case <-leaderChanged:
		case <-time.After(2 * n.options.ElectionTimeout):
		case <-ctx.Done():
		}
	}
}

// warnIfPlacementIgnored warns if the cluster's policy differs from Options.Placement.
func (n *Node) warnIfPlacementIgnored(ctx context.Context) {
	if n.WaitReady(ctx) != nil {
		return
	}
	wanted := n.options.Placement.withDefaults().flags()
	if stored, err := n.DB().Cluster().Placement(ctx); err == nil && stored.flags() != wanted {
		n.logger.Warn("ignoring this node's placement policy, which is only for a cluster that never had one",
			"to_apply_it", "skiff placement set "+wanted)
	}
}

// flags returns the arguments with which "skiff placement set" stores p.
func (p Placement) flags() string {
	prefer := "--no-prefer"
	if len(p.Prefer) > 0 {
		prefer = "--prefer '" + strings.ReplaceAll(strings.Join(p.Prefer, ","), "'", `'\''`) + "'"
	}
	return fmt.Sprintf("--voters %d --survive %s %s --replace-after %v --remove-after %v",
		p.Voters, p.Survive, prefer, p.ReplaceAfter, p.RemoveAfter)
}

// Placement returns the cluster's placement policy, or the zero value if no policy is set.
func (c Cluster) Placement(ctx context.Context) (Placement, error) {
	encoded, _, err := c.db.Extension(placementExtension).GetVersioned(ctx, []byte(placementKey))
	if err == leveldb.ErrNotFound {
		return Placement{}, nil
	}
	if err != nil {
		return Placement{}, err
	}
	p, err := decodePlacement(encoded)
	return p, c.db.wrap(ctx, "get placement", err)
}

func decodePlacement(encoded []byte) (p Placement, err error) {
	if err = json.Unmarshal(encoded, &p); err == nil {
		err = placement.Policy(p).Check()
	}
	if err != nil {
		return Placement{}, fmt.Errorf("the stored placement policy is invalid for this version: %w", err)
	}
	return p, nil
}

// PlacementPlan returns the leader's next change and the state of the policy, or the zero value if
// there is no policy. It waits for a leader, and returns [ErrNoLeader] if ctx is done first.
func (c Cluster) PlacementPlan(ctx context.Context) (PlacementPlan, error) {
	for try := 0; ; try++ {
		// This read also makes a client fail over if its node has no leader.
		if p, err := c.Placement(ctx); err != nil || p.Voters == 0 { // 0: no policy is set
			return PlacementPlan{}, err
		}

		peers, err := c.Peers(ctx)
		if err != nil {
			return PlacementPlan{}, err
		}
		if plan := leadersPlan(peers); plan != nil {
			plan.addUnresponsive(peers)
			return *plan, nil
		}

		if stop := (session.RetryPolicy{Wait: 20 * time.Millisecond}).Pause(ctx, try, nil); stop != nil {
			return PlacementPlan{}, c.db.wrap(ctx, "plan placement", gaveUp(stop, ErrNoLeader))
		}
	}
}

// addUnresponsive adds members to Waiting that did not respond to the status request (their Stats
// are nil), unless the leader's plan already lists them. An entry about a member starts with its
// address.
func (p *PlacementPlan) addUnresponsive(peers []MemberStatus) {
	for _, m := range peers {
		isAboutMember := func(entry string) bool { return strings.HasPrefix(entry, m.Address+" ") }
		listed := slices.Contains(p.Lost, m.Address) || slices.ContainsFunc(p.Waiting, isAboutMember)
		if m.Stats == nil && !listed {
			p.Waiting = append(p.Waiting, m.Address+" is unreachable")
		}
	}
}

// leadersPlan returns the plan of the leader with the highest term, or nil if no member reports a
// plan.
func leadersPlan(peers []MemberStatus) (plan *PlacementPlan) {
	var highestTerm uint64
	for _, p := range peers {
		if p.Stats != nil && p.Stats.Placement != nil && p.Stats.Term > highestTerm {
			plan = p.Stats.Placement
			highestTerm = p.Stats.Term
		}
	}
	return plan
}

// placementPolicy reads the policy from this node's local state. An invalid policy is logged and
// ignored.
func (n *Node) placementPolicy() (p placement.Policy, set bool) {
	encoded, _, err := n.fsm.Get(keyspace.Extension(placementExtension).Name([]byte(placementKey)), nil)
	if err == leveldb.ErrNotFound || errors.Is(err, leveldb.ErrClosed) {
		return p, false
	}

	var policy Placement
	if err == nil {
		policy, err = decodePlacement(encoded)
	}
	if err != nil {
		if n.logLimiter.First("placement", time.Minute) {
			n.logger.Warn("ignoring the placement policy", "err", err)
		}
		return p, false
	}

	policy.ReplaceAfter = min(max(policy.ReplaceAfter, 4*n.options.HeartbeatTimeout), duration.Never)
	return placement.Policy(policy), true
}

// placementPlan returns this node's next placement change, or nil if it does not lead or there is
// no policy.
func (n *Node) placementPlan() *PlacementPlan {
	if !n.raft.IsLeader() {
		return nil
	}
	policy := n.policyForStats()
	if policy == nil {
		return nil
	}

	isVoter := map[string]bool{}
	for _, m := range n.memberList() {
		isVoter[m.Address] = m.Voter
	}
	p := n.placementController.Plan(*policy, isVoter)
	return &PlacementPlan{
		Change:   string(p.Kind),
		Address:  p.Address,
		Reason:   p.Reason,
		Degraded: p.Degraded,
		Waiting:  p.Waiting,
		Lost:     p.Lost,
	}
}

// policyForStats returns the placement policy, or nil if none is set. Reading it may open a table
// file. If that has to wait for a descriptor, policyForStats returns its previous result instead.
func (n *Node) policyForStats() *placement.Policy {
	result := make(chan *placement.Policy, 1)
	reading := !descriptors.Awaited() && n.life.Tasks.Go(func() {
		defer close(result)
		if policy, set := n.placementPolicy(); set {
			result <- &policy
		}
	})

	for ; reading; reading = !descriptors.Awaited() {
		select {
		case policy := <-result:
			n.reportedPolicy.Store(policy)
			return policy
		case <-time.After(time.Millisecond):
		}
	}
	return n.reportedPolicy.Load()
}

// reportPlacement counts a change made by the placement policy, and emits Placed.
func (n *Node) reportPlacement(c placement.Change) {
	n.placementChanges.Add(1)
	n.emit(Placed{Peer: c.Address, Change: string(c.Kind), Reason: c.Reason})
}

// pendingVotersKey is the key of the list of members that are waiting for promotion to voter. It is
// in the same extension as the placement policy. The state machine treats it as an ordinary key.
const pendingVotersKey = "newcomers"

// pendingVoters reads the members that are waiting for promotion to voter from this node's local
// state. The result maps each address to the index of the log entry that admitted the member's
// process to the cluster.
func (n *Node) pendingVoters() map[string]uint64 {
	stored, _, err := n.fsm.Get(keyspace.Extension(placementExtension).Name([]byte(pendingVotersKey)), nil)
	return n.decodePendingVoters(stored, err)
}

// updatePendingVoters changes the replicated list of members that are waiting for promotion to
// voter, in a transaction. change edits the map, which is keyed by address, and may be called again
// after a conflict.
func (n *Node) updatePendingVoters(ctx context.Context, change func(pending map[string]uint64)) error {
	return n.DB().Extension(placementExtension).Update(ctx, func(tx *Tx) error {
		stored, err := tx.Get([]byte(pendingVotersKey))
		if err != nil && err != leveldb.ErrNotFound {
			return err
		}

		pending := n.decodePendingVoters(stored, err)
		change(pending)
		encoded, err := json.Marshal(pending)
		if err != nil {
			return err
		}
		return tx.Put([]byte(pendingVotersKey), encoded)
	})
}

// decodePendingVoters decodes the stored list of members that are waiting for promotion to voter.
// err is the error from reading it. A missing or unreadable list counts as empty. The result is
// never nil.
func (n *Node) decodePendingVoters(stored []byte, err error) map[string]uint64 {
	var pending map[string]uint64
	if err == nil {
		err = json.Unmarshal(stored, &pending)
	}
	if err != nil && err != leveldb.ErrNotFound {
		n.logger.Debug("ignoring the unreadable list of pending voters", "err", err)
	}
	if pending == nil {
		pending = map[string]uint64{}
	}
	return pending
}

// explainPendingVoters sets VotePending for each reachable member that is waiting for promotion.
func (n *Node) explainPendingVoters(peers []MemberStatus) {
	pending := n.admin.PendingVoterAddresses()
	var unreachable []string // these voters are the reason why promotions are deferred
	for _, p := range peers {
		if p.Voter && p.Stats == nil {
			unreachable = append(unreachable, p.Address)
		}
	}

	for i, p := range peers {
		if p.Stats != nil && slices.Contains(pending, p.Address) {
			peers[i].VotePending = admin.VotePending(unreachable).Error()
		}
	}
}

// reachedVoters returns how many voters this node, as the leader, can reach. It is compared with
// Options.ReadyVoters. Pending voters count too, because they are running.
func (n *Node) reachedVoters() (int, error) {
	servers := slices.Clone(n.servers())
	pending := n.admin.PendingVoterAddresses() // the nonvoters that wait for promotion
	for i, s := range servers {
		if slices.Contains(pending, string(s.ID)) {
			servers[i].Suffrage = raft.Voter
		}
	}
	return n.raft.Reached(servers)
}
