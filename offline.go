package skiff

import (
	"context"
	"errors"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/node/offline"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// CheckReport is the result of [Check]. Fields that could not be read are zero, and Problems lists
// the reasons.
type CheckReport struct {
	Dir string `json:"dir"`

	Format      int      `json:"format"` // if below 3, the next start upgrades the directory
	Address     string   `json:"address"`
	ClusterID   string   `json:"cluster_id"`  // hexadecimal; empty while not known
	Incarnation string   `json:"incarnation"` // random ID of the directory; new after a wipe
	LogStore    LogStore `json:"log_store"`

	Term          uint64 `json:"term"`
	AppliedIndex  uint64 `json:"applied_index"` // the last entry applied to the state
	AppliedTerm   uint64 `json:"applied_term"`
	SnapshotIndex uint64 `json:"snapshot_index"` // the last entry covered by a snapshot
	LogFirst      uint64 `json:"log_first"`      // 0 if the log is empty
	LogLast       uint64 `json:"log_last"`
	LogLastTerm   uint64 `json:"log_last_term"` // the term of the entry at LogLast

	Keys uint64 `json:"keys"`
	// Sum is the checksum of the state, formatted like [Checksum.String]. It is empty if the state
	// cannot be read.
	Sum string `json:"sum"`

	Problems []Problem `json:"problems"` // empty if the directory is healthy
}

// Problem is one problem in a data directory. If Text names an I/O error, the file may be intact:
// check the disk and call [Check] again before you repair anything.
type Problem struct {
	File string `json:"file"` // the affected file or directory
	Text string `json:"text"`
	// Repairable means that the next start repairs the problem by replaying the log. Such problems
	// are normal after a power loss.
	Repairable bool `json:"repairable"`
	// Recovering means that a [Recover] or [Relocate] was interrupted. Run it again.
	Recovering bool `json:"recovering,omitempty"`
	// InState means that a file of the state store is corrupt. A running node repairs that from
	// another member once it has detected the corruption itself, which [DB.Checksum] triggers. See
	// [Damaged].
	//
	// If Repairable, Recovering and InState are all false, the node cannot repair itself. If the
	// other members have a leader, move the directory away and restart the node. Otherwise keep the
	// directory, and restore a backup.
	InState bool `json:"in_state,omitempty"`
}

// String returns the file, the problem, and how to repair it.
func (p Problem) String() string {
	retry := ""
	if errs.MayBeTransient(p.Text) {
		retry = errs.RetryAdvice("run the check again")
	}

	switch {
	case p.Recovering:
		return fmt.Sprintf("%s: %s", p.File, p.Text)
	case p.Repairable:
		return fmt.Sprintf("%s: %s; the next start repairs it from the log", p.File, p.Text)
	case p.InState:
		return fmt.Sprintf("%s: %s; %sa single node needs a backup. If there are other members, start the node and run 'skiff checksum', "+
			"so that it finds the damage and repairs its state. Only if that fails: %s",
			p.File, p.Text, retry, errs.RepairAdvice)
	}
	return fmt.Sprintf("%s: %s; %s%s", p.File, p.Text, retry, errs.RepairAdvice)
}

// Check verifies the data directory of a stopped node. It reads all files and changes nothing. No
// node can start in the directory while Check runs.
//
// Corruption is reported in Problems, not as an error. The possible errors are:
//   - [ErrInUse].
//   - [ErrMismatch] if dir is not a data directory or has a different format.
//   - [ErrOutdated] if this version does not support the directory's feature level.
//   - [io/fs.ErrPermission] if the process may not read a file.
//   - The error of ctx.
func Check(ctx context.Context, dir string) (_ CheckReport, err error) {
	defer matchContext(ctx, &err)
	r, err := offline.Check(ctx, dir)
	report := CheckReport{
		Dir:         dir,
		Format:      r.Format,
		Address:     r.Address,
		ClusterID:   r.ClusterID,
		Incarnation: r.Incarnation,
		LogStore:    LogStore(r.LogStore),

		Term:          r.Term,
		AppliedIndex:  r.AppliedIndex,
		AppliedTerm:   r.AppliedTerm,
		SnapshotIndex: r.SnapshotIndex,
		LogFirst:      r.LogFirst,
		LogLast:       r.LogLast,
		LogLastTerm:   r.LogLastTerm,

		Keys:     r.Keys,
		Sum:      r.Sum,
		Problems: []Problem{},
	}

	for _, p := range r.Problems {
		report.Problems = append(report.Problems, Problem(p))
	}
	if err != nil {
		return report, &Error{Op: "check " + dir, Err: machineError(err)}
	}
	return report, nil
}

// RecoverReport is the result of [Recover].
type RecoverReport struct {
	Dir     string `json:"dir"`
	Address string `json:"address"` // the node's address; it is now the only member

	ClusterID    string   `json:"cluster_id"`     // the new ID, in hexadecimal
	OldClusterID string   `json:"old_cluster_id"` // empty if it was not known
	OldMembers   []string `json:"old_members"`    // includes this node, unless it had been removed

	// LastIndex and LastTerm identify the last log entry in the directory. Any later writes that
	// the old cluster acknowledged are lost.
	LastIndex uint64 `json:"last_index"`
	LastTerm  uint64 `json:"last_term"`
	// AppliedIndex is the last log entry that was applied before the recovery.
	AppliedIndex uint64 `json:"applied_index"`
	// Unapplied is the number of log entries that Recover has applied to the state. The old cluster
	// may not have committed them.
	Unapplied uint64 `json:"unapplied"`
}

// Recover converts a member's data directory into a new single-node cluster, like etcd's
// --force-new-cluster. Use it only after a permanent loss of quorum, because it gives up
// guarantees:
//   - Acknowledged writes that are not in this directory are lost. If several directories survive,
//     compare their last entries ([CheckReport.LogLast], or AppliedIndex if the log is empty).
//     Recover the directory with the highest term, and among those the highest index. It contains
//     every acknowledged write that any of them has.
//   - All entries in the log are applied, including entries that were never committed. A write that
//     failed, or whose outcome is unknown, may appear.
//   - The new cluster has a new ID. Members of the old cluster can join it only with empty data
//     directories. Once the node has served, the old voters stop serving when they reach it, with
//     [ErrPeersDisagree]. Until then, a majority behind a network partition still accepts writes.
//   - To prevent split brain, the node does not become ready at its first start if the old cluster
//     has a leader and still lists the node; see [ErrPeersDisagree]. That refusal lasts until the old
//     cluster removes the node, or the node restarts.
//   - If several directories are recovered, each becomes a separate cluster. Their nodes do not
//     become ready once they have detected each other; see [ErrPeersDisagree].
//
// The node must be stopped; start it as usual afterwards. Copy the directory first, because Recover
// cannot be undone. Recover verifies the whole directory before it changes anything.
//
// If Recover is interrupted by a crash, an error or ctx, the directory is either unchanged, or
// nodes refuse to start in it ([ErrRecovering]). Run Recover again to finish; it returns the same
// report. Running Recover on a fully recovered directory creates yet another new cluster.
//
// The possible errors are [ErrInUse]; [ErrMismatch] if dir is not a data directory or has a
// different format; [ErrCorrupt]; and [ErrNotMember] if there is neither a log nor a state, or the
// node was never a member.
func Recover(ctx context.Context, dir string) (RecoverReport, error) {
	address, recovery, err := offline.Recover(ctx, dir, newRaftFSM)
	if err != nil {
		return RecoverReport{}, offlineError(ctx, "recover "+dir, err)
	}
	return recoverReport(dir, address, recovery), nil
}

// recoverReport converts the recovery plan that the data directory has recorded to the public type.
func recoverReport(dir, address string, recovery datadir.Recovery) RecoverReport {
	return RecoverReport{
		Dir:          dir,
		Address:      address,
		ClusterID:    recovery.ClusterID,
		OldClusterID: recovery.OldClusterID,
		OldMembers:   recovery.Members,
		LastIndex:    recovery.Last(),
		LastTerm:     recovery.LastTerm,
		AppliedIndex: recovery.Applied,
		Unapplied:    recovery.Unapplied,
	}
}

// newRaftFSM returns a state machine for a node that is not running.
func newRaftFSM(store *storage.Store) (raft.FSM, error) {
	m, err := newStateMachine(store, statemachine.Config{})
	return &fsm{Machine: m, ctx: context.Background()}, err
}

// RelocateReport is the result of [Relocate].
type RelocateReport struct {
	Dir       string   `json:"dir"`
	Address   string   `json:"address"`    // the node's new address
	Members   []string `json:"members"`    // the new member addresses, including this node
	ClusterID string   `json:"cluster_id"` // the new ID, in hexadecimal
}

// Relocate changes member addresses offline, while all nodes are stopped. Use it when so many
// members move at once that there would be no quorum. To move a single member while the others run,
// use [Options.MovedFrom].
//
// moves maps old addresses to new addresses. Run Relocate with the same moves on every member's
// data directory, including members that keep their address. Then start the nodes at their new
// addresses.
//
// All data is kept. Members may swap addresses, and the reverse moves undo a relocation. The
// cluster gets a new ID, so a node whose directory was skipped cannot connect to the others, and
// earlier write tokens ([Error.Token]) are refused.
//
// If Relocate is interrupted by a crash, an error or ctx, the directory is either unchanged, or
// nodes refuse to start in it ([ErrRecovering]). Run Relocate again with the same moves to finish.
//
// The possible errors are [ErrInUse]; [ErrMismatch] if dir is not a data directory or has a
// different format; [ErrCorrupt]; [ErrNotMember] if the node or an old address is not a member; and
// an [*OptionError] if the moves are invalid.
func Relocate(ctx context.Context, dir string, moves map[string]string) (RelocateReport, error) {
	m, err := offline.ParseMoves(moves)
	var relocation datadir.Relocation
	if err == nil {
		relocation, err = offline.Relocate(ctx, dir, m)
	}
	if err != nil {
		return RelocateReport{}, offlineError(ctx, "relocate "+dir, err)
	}
	return RelocateReport{
		Dir:       dir,
		Address:   relocation.Address,
		Members:   relocation.Members,
		ClusterID: relocation.ClusterID,
	}, nil
}

// offlineError converts an error of package offline to an *Error that matches the public sentinel
// errors.
func offlineError(ctx context.Context, op string, err error) error {
	var notMember *offline.NotMemberError
	var moves *offline.MovesError
	switch {
	case errors.As(err, &notMember):
		return &Error{Op: op, Kind: ErrNotMember, Err: err}
	case errors.As(err, &moves):
		err = &OptionError{"moves", moves.Reason}
	}
	return &Error{Op: op, Err: errs.MatchContext(ctx, machineError(err))}
}
