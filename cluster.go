package skiff

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/kv/backup"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
)

// Cluster is the administration API of a [DB]'s cluster: membership, leadership, placement,
// permissions and backups. It works on a node and on a client. It is safe for concurrent use.
type Cluster struct {
	db *DB
}

// Cluster returns the cluster that the database belongs to.
func (db *DB) Cluster() Cluster { return Cluster{db} }

// Limits returns the effective size limits for writes: the lower of the node's and this handle's
// limits. All other fields are zero.
func (c Cluster) Limits(ctx context.Context) (Limits, error) {
	if err := c.db.checkOpen(); err != nil {
		return Limits{}, err
	}

	nodeLimits, err := requestLimits.send(ctx, c.db.backend, session.LimitsRequest{})
	handleLimits := c.db.limits
	return Limits{
		MaxKeySize:   min(nodeLimits.Key, handleLimits.Key),
		MaxValueSize: min(nodeLimits.Value, handleLimits.Value),
		MaxBatchSize: min(nodeLimits.Batch, handleLimits.Batch),
		MaxReadSet:   min(nodeLimits.Reads, handleLimits.Reads),
	}, c.db.wrap(ctx, "get limits", err)
}

// Join adds a node to the cluster; see [Node.Join].
func (c Cluster) Join(ctx context.Context, address string, options ...JoinOption) error {
	return c.requestChange(ctx, "join "+address, joinChange(address, options))
}

// Leave removes a member from the cluster; see [Node.Leave].
func (c Cluster) Leave(ctx context.Context, address string, options ...LeaveOption) error {
	return c.requestChange(ctx, "leave "+address, leaveChange(address, options))
}

// TransferLeadership makes the voter at address the leader; see [Node.TransferLeadership].
func (c Cluster) TransferLeadership(ctx context.Context, address string) error {
	return c.requestChange(ctx, "transfer leadership", membership.Change{Op: membership.OpTransfer, Address: address})
}

// Weaken keeps the node at address from becoming the leader for the duration d; see [Node.Weaken].
// The node can still become the leader if no other node does.
func (c Cluster) Weaken(ctx context.Context, address string, d time.Duration) error {
	if d < 0 {
		return &OptionError{"d", fmt.Sprintf("%v is negative", d)}
	}
	return c.requestChange(ctx, "weaken "+address, membership.Change{Op: membership.OpWeaken, Address: address, For: d})
}

// WaitFor calls [Node.WaitFor] on the node that serves this handle.
func (c Cluster) WaitFor(ctx context.Context, address string) error {
	return c.requestChange(ctx, "wait for "+address, membership.Change{Op: membership.OpWaitFor, Address: address})
}

// Peers calls [Node.Peers] on the node that serves this handle. A node has no member list before
// the cluster is bootstrapped, or while it receives its first snapshot. A client ([Dial]) then asks
// its other nodes and the leader. The result is never empty: without a list the error is
// [ErrNotMember].
func (c Cluster) Peers(ctx context.Context) ([]MemberStatus, error) {
	if err := c.db.checkOpen(); err != nil {
		return nil, err
	}

	peers, err := c.db.askPeers(ctx)
	if err == nil && len(peers) == 0 {
		return nil, c.db.wrap(ctx, "list peers", c.db.noMembersError(ctx))
	}
	return peers, c.db.wrap(ctx, "list peers", err)
}

// askPeers returns the members. If a client's node does not list itself as a member yet, the client
// switches to a node with a usable member list (FindMembers), and asks again.
func (db *DB) askPeers(ctx context.Context) ([]MemberStatus, error) {
	peers, err := requestPeers.send(ctx, db.backend, nil)
	listsItself := slices.ContainsFunc(peers, func(p MemberStatus) bool { return p.Self })
	client, isClient := db.backend.(*remote)
	if isClient && err == nil && !listsItself && client.FindMembers(ctx) {
		return requestPeers.send(ctx, db.backend, nil)
	}
	return peers, err
}

// noMembersError returns the error for a node without a member list. It includes the node's own
// explanation if the node still responds.
func (db *DB) noMembersError(ctx context.Context) error {
	why := ""
	if stats, err := requestStats.send(ctx, db.backend, nil); err == nil && stats.WaitingFor != "" {
		why = ": it is " + stats.WaitingFor
	}
	return withCause(ErrNotMember,
		fmt.Errorf("the node has no member list yet%s; use another node, or try again later", why))
}

// requestChange canonicalizes the address of a membership or leadership request, and sends the
// request to the node. Only a leadership transfer may have an empty address, which means any voter.
func (c Cluster) requestChange(ctx context.Context, op string, ch membership.Change) error {
	if err := c.db.checkOpen(); err != nil {
		return err
	}

	if ch.Address != "" || ch.Op != membership.OpTransfer {
		canonical, err := address.Canonical(ch.Address)
		if err != nil {
			return &OptionError{"address", err.Error()}
		}
		ch.Address = canonical
	}

	return c.db.wrap(ctx, op, c.db.backend.admin(ctx, ch.WithCall()))
}

// MemberStatus is the health of one member, as seen from the node that was asked. Durations are in
// nanoseconds in JSON.
type MemberStatus struct {
	Address string `json:"address"`
	Voter   bool   `json:"voter"`
	Standby bool   `json:"standby,omitempty"` // a nonvoter that the [Placement] policy may promote
	Self    bool   `json:"self"`              // true for the node that was asked
	// Role is the state that the member itself reports, or empty if it is unreachable. Two members
	// can both report that they lead, in different terms, while one of them is partitioned from the
	// majority.
	Role State `json:"role"`

	Connected bool   `json:"connected"`       // whether the member responded
	Error     string `json:"error,omitempty"` // the error of the status request
	// Cause is Error in a few words, such as "timeout". It is nil without an error.
	Cause *HealthProblem `json:"cause,omitempty"`

	// LastContact is the time since the last contact between the leader and the member, as measured
	// by the leader, or by the member if there is no leader. It is 0 for the leader itself, and -1
	// if unknown.
	LastContact time.Duration `json:"last_contact"`
	// Lag is the number of log entries by which the member trails the leader, and LagBytes is their
	// size. Both are -1 if there is no leader or the member is unreachable. LagBytes is also -1
	// unless the node that was asked has itself written all these entries since it started.
	Lag      int64 `json:"lag"`
	LagBytes int64 `json:"lag_bytes"`
	// Stalled means that the member is running, but has stored no log entries for 10 s although it
	// lacks some. Its disk hangs, or its network drops large packets. A stalled voter does not count
	// towards the quorum.
	Stalled bool `json:"stalled,omitempty"`
	// CannotReach lists the running voters to which this voter cannot connect, while both follow a
	// leader. That matters only when the leader fails.
	CannotReach []string `json:"cannot_reach,omitempty"`
	// Latency is the round-trip time of the status request, or 0 for the node itself.
	Latency time.Duration `json:"latency"`
	Version string        `json:"version"`

	// Region and Zone are the values that the member last reported. They are set even if it is
	// down.
	Region string            `json:"region,omitempty"`
	Zone   string            `json:"zone,omitempty"`
	Tags   map[string]string `json:"tags,omitempty"` // nil if the member is unreachable

	Stats *Stats `json:"stats,omitempty"` // nil if the member is unreachable

	// VotePending explains why a reachable member that joined on startup has not been promoted to
	// voter yet, and how to fix that. See [Options.Join].
	VotePending string `json:"vote_pending,omitempty"`
}

// status is a node's reply to a health request from another node.
type status struct {
	Stats Stats
	// LastContact is the time since the last contact with the leader, or -1 if there was no
	// contact.
	LastContact time.Duration
	// Contacts is set on a leader. It maps each other member to the age of the newest request that
	// the member has acknowledged, measured from when the request was sent.
	Contacts map[string]time.Duration
	// Stalled is set on a leader. It lists the members that store no entries.
	Stalled []string
}

// status returns the node's health. The caller must keep the node from closing, for example with
// n.life.Enter.
func (n *Node) status() *status {
	s := &status{Stats: n.Stats(), LastContact: -1}
	switch lastContact := n.raft.LastContact(); {
	case s.Stats.State == StateLeader:
		s.LastContact = 0
		s.Contacts = n.raft.Transport.Acks.Contacts()
		for _, server := range n.servers() {
			if n.raft.IsStalled(server) {
				s.Stalled = append(s.Stalled, string(server.ID))
			}
		}
	case !lastContact.IsZero():
		s.LastContact = time.Since(lastContact)
	}
	return s
}

// statusAnswer is the result of one status request.
type statusAnswer struct {
	member  Member
	status  *status // nil if the request failed
	err     error
	latency time.Duration
}

// Peers returns the members and their health. It queries all members in parallel, and waits up
// to [Timing.RPCTimeout] for them. The followers that vote then test their links to each other, which
// takes as long again if one is broken. The list is the membership in this node's own log, so Peers
// works without a leader. It is empty on a node that is not a member yet. See also [Diagnose].
func (n *Node) Peers(ctx context.Context) ([]MemberStatus, error) {
	peers, err := n.memberPeers(ctx)
	return peers, n.wrapIfError(ctx, "list peers", err)
}

// memberPeers implements [Node.Peers], without wrapping the error.
func (n *Node) memberPeers(ctx context.Context) ([]MemberStatus, error) {
	ctx, done, err := n.life.Enter(ctx)
	if err != nil {
		return nil, err
	}
	defer done()

	answers := n.askMembers(ctx, n.memberList())
	brokenLinks := n.admin.BrokenLinks(ctx, followingVoters(answers))
	if ctx.Err() != nil {
		return nil, contextError(ctx)
	}

	peers := describePeers(answers, n.log)
	for i := range peers {
		peers[i].Self = peers[i].Address == n.address
		peers[i].CannotReach = brokenLinks[peers[i].Address]
		peers[i].setLocation(n.fsm.Location(peers[i].Address))
	}
	excludeInMemoryStandbys(peers)
	n.explainPendingVoters(peers)

	return peers, nil
}

// followingVoters returns the voters that have responded, and follow a leader. It omits those whose
// link is busy with a snapshot, which may delay a further request for long.
func followingVoters(answers []statusAnswer) (voters []string) {
	for _, a := range answers {
		if !a.member.Voter || a.status == nil {
			continue
		}
		s := &a.status.Stats
		if s.Leader != "" && s.State != StateLeader && s.LastIndex > 0 && len(s.SnapshotTransfers) == 0 {
			voters = append(voters, a.member.Address)
		}
	}
	return voters
}

// excludeInMemoryStandbys clears Standby for in-memory members if a voter has a disk, because the
// leader does not promote them then.
func excludeInMemoryStandbys(peers []MemberStatus) {
	inMemory := func(p MemberStatus) bool { return p.Stats != nil && p.Stats.LogStore == "memory" }
	if slices.ContainsFunc(peers, func(p MemberStatus) bool { return p.Voter && p.Stats != nil && !inMemory(p) }) {
		for i, p := range peers {
			peers[i].Standby = p.Standby && !inMemory(p)
		}
	}
}

// askMembers requests the status of the members in parallel.
func (n *Node) askMembers(ctx context.Context, members []Member) []statusAnswer {
	answers := make([]statusAnswer, len(members))
	var wg sync.WaitGroup
	for i, m := range members {
		wg.Go(func() { answers[i] = n.askStatus(ctx, m) })
	}
	wg.Wait()
	return answers
}

// askStatus requests the status of one member, which may be this node, and waits up to RPCTimeout.
func (n *Node) askStatus(ctx context.Context, m Member) statusAnswer {
	a := statusAnswer{member: m}
	if m.Address == n.address {
		a.status = n.status()
		return a
	}

	ctx, cancel := sched.WithTimeout(ctx, n.options.RPCTimeout)
	defer cancel()
	start := time.Now()
	reply, err := n.peers.Call(ctx, m.Address, protocol.MethodStatus, nil)
	a.latency = time.Since(start)
	if !rpc.Answered(err) && errors.Is(err, context.DeadlineExceeded) { // in a dial, a handshake or the request
		err = fmt.Errorf("%w: %w", errs.ErrUnreachable, rpc.ErrUnresponsive)
	}

	var s status
	if err == nil {
		err = msgpackutil.Unmarshal(reply, &s)
	}
	if err != nil {
		a.err = err
		return a
	}
	a.status = &s
	return a
}

// describePeers converts the status replies of all members. It uses log to compute LagBytes.
func describePeers(answers []statusAnswer, log *raftlog.Log) []MemberStatus {
	leader := leaderStatus(answers)
	peers := make([]MemberStatus, len(answers))
	for i, a := range answers {
		p := MemberStatus{
			Address:     a.member.Address,
			Voter:       a.member.Voter,
			Latency:     a.latency,
			LastContact: -1,
			Lag:         -1,
			LagBytes:    -1, // unknown
		}
		if a.err != nil {
			p.setError(a.err)
		}
		if a.status != nil {
			p.Connected = true
			p.Stats = &a.status.Stats
			p.Role = p.Stats.State
			p.Version = p.Stats.Version
			p.LastContact = a.status.LastContact
			p.Stalled = p.Stats.has(ProblemDiskHung)
		}

		if leader != nil {
			p.Stalled = p.Stalled || slices.Contains(leader.Stalled, p.Address)
			p.setLag(leader, log)
		}
		peers[i] = p
	}
	return peers
}

// leaderStatus returns the status of the leader with the highest term, or nil if no member leads.
func leaderStatus(answers []statusAnswer) (leader *status) {
	for _, a := range answers {
		if a.status == nil || a.status.Stats.State != StateLeader {
			continue
		}
		if leader == nil || a.status.Stats.Term > leader.Stats.Term {
			leader = a.status
		}
	}
	return leader
}

// setError records the error of a status request. A node that replied with an error counts as
// connected.
func (p *MemberStatus) setError(err error) {
	p.Connected = rpc.Answered(err)
	err = protocol.DecodeError(err)
	p.Error = err.Error()
	p.Cause = causeOf(p.Address, err)
	switch {
	case errors.Is(err, ErrFailed):
		p.Role = StateFailed
	case errors.Is(err, ErrNotRunning):
		p.Role = StateStopped
	}
}

// setLocation sets the member's region, zone, tags and standby flag. It prefers the member's own
// report to the location in the replicated state.
func (p *MemberStatus) setLocation(stored command.Location) {
	p.Region, p.Zone = stored.Region, stored.Zone
	p.Standby = stored.Standby && !p.Voter
	if p.Stats != nil {
		p.Region = p.Stats.Region
		p.Zone = p.Stats.Zone
		p.Tags = maps.Clone(p.Stats.Tags)
	}
}

// setLag sets the member's lag behind the leader, and its last contact as the leader has measured
// it. The two were not queried at exactly the same time, so the member can appear to be ahead; the
// lag is then 0.
func (p *MemberStatus) setLag(leader *status, log *raftlog.Log) {
	if contact, ok := leader.Contacts[p.Address]; ok {
		p.LastContact = contact
	}
	if p.Stats == nil {
		return
	}

	memberLast, leaderLast := p.Stats.LastIndex, leader.Stats.LastIndex
	p.Lag = int64(max(leaderLast, memberLast) - memberLast)
	if bytes, known := log.SizeOf(memberLast+1, leaderLast); known {
		p.LagBytes = bytes
	}
}

// BackupReport describes a backup.
type BackupReport struct {
	ClusterID string    `json:"cluster_id"` // hexadecimal
	Version   uint64    `json:"version"`    // the backup includes exactly the writes up to this version
	Time      time.Time `json:"time"`       // when the backup was made
	Keys      uint64    `json:"keys"`       // number of keys, excluding extension keys
}

// Backup streams a point-in-time backup of the whole cluster to w. The backup includes every write
// acknowledged before the call. It also includes versions, permissions, the placement policy, and
// the data of extensions such as mirrors and links. Backup does not block writes. Use package
// backup to save, verify and restore the result.
//
// Backup reads from the node that serves this handle only as fast as w accepts data, so a slow
// writer limits the load. It needs a few MiB of memory, or enough for the largest value. It
// requires the admin permission.
//
// After an error, the data written to w is not a valid backup. If the node stops, the error is
// [ErrViewLost]; call Backup again with an empty file.
func (c Cluster) Backup(ctx context.Context, w io.Writer) (BackupReport, error) {
	if err := c.db.checkOpen(); err != nil {
		return BackupReport{}, err
	}
	r, err := c.backup(ctx, w)
	return r, c.db.wrap(ctx, "back up", err)
}

// backup opens a read view (a snapshot of the node's state), and copies it to w piece by piece.
func (c Cluster) backup(ctx context.Context, w io.Writer) (report BackupReport, err error) {
	v, err := openView(ctx, c.db.backend, LinearizableReads)
	if err != nil {
		return report, err
	}
	defer v.Release()
	stopKeepAlive := keepViewOpen(ctx, v, nil) // w may be so slow that the view would time out
	defer stopKeepAlive()

	manifest, err := backup.Write(ctx, w, func(ctx context.Context, after []byte) (backup.Piece, error) {
		if ctx.Err() != nil {
			return backup.Piece{}, contextError(ctx)
		}
		piece, err := v.Backup(ctx, after)
		report.Keys += piece.Part.Keys
		return piece, err
	})
	if err != nil {
		return BackupReport{}, err
	}

	report.ClusterID = manifest.ClusterID
	report.Version = manifest.Index
	report.Time = time.UnixMicro(manifest.Made)
	return report, nil
}
