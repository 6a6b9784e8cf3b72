package skiff

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/node/database"
	"github.com/skiffdb/skiff/internal/rpc/secure"
)

// Sentinel errors, for use with errors.Is.
//
// A failed write matches exactly one of four outcomes, which determines whether the write was
// applied and whether to retry it: [ErrNotApplied], [ErrUnknownOutcome], [ErrRejected], or, only
// with [DB.WithCommit], [ErrNotEverywhere].
//
// When nodes, disks or networks fail, a read returns one of the following errors. A write returns
// one of them as the cause of its outcome.
//
//   - [ErrNoLeader], [ErrUnreachable], context.DeadlineExceeded or another context error: no
//     suitable node was found in time, or the cluster is overloaded. Retry with a backoff, or allow
//     more time. Under overload, a write that would time out may fail before its deadline.
//   - [ErrTooManyWriters] (writes only): the cluster's session table is full.
//   - [ErrNoSpace] (writes only): the disks are full. Delete data, and compact.
//   - [ErrNotRunning], [ErrFailed], [ErrNodeRemoved], [ErrNodeReplaced], [ErrNotMember]: this node
//     cannot serve requests. Use another node. A [DB] from [Dial] fails over automatically when its
//     node has stopped.
//   - [ErrReadFailed], [ErrCorrupt]: this node's disk is unreadable or has corrupt data. Use
//     another node.
//   - [ErrViewLost]: the node that held a client's snapshot, iterator or transaction is gone, or
//     has closed it after it was idle for [Timing.ViewTimeout]. Open a new one; [DB.Update] and
//     [DB.View] do that automatically.
//   - [ErrConflict] (writes only): read the data that the write depends on again, and retry.
//   - [ErrSessionExpired] (from [DB.Resolve], or a write with an unknown outcome): the cluster no
//     longer has the write's result. Read the keys to find out whether it was applied.
//
// If a call fails because its context is done, the error matches both context.Cause(ctx) and
// ctx.Err(), and errors.As finds the cause. If the context was already done before the call, the
// error is neither ErrNoLeader nor ErrUnreachable.
//
// goleveldb's errors (leveldb.ErrNotFound, ErrClosed, ErrReadOnly, ErrSnapshotReleased,
// ErrIterReleased, …) are returned unwrapped, so that code written for goleveldb can compare them
// with ==. A write that returns one of them was not applied. They match none of the four outcomes.
// An invalid option or argument can be a plain [*OptionError]. All other errors are wrapped in an
// [*Error].
var (
	// ErrNotFound means that a key does not exist. It is goleveldb's own leveldb.ErrNotFound.
	ErrNotFound = leveldb.ErrNotFound

	// ErrNotApplied means that a write was not applied. It is safe to retry.
	ErrNotApplied = errs.ErrNotApplied

	// ErrUnknownOutcome means that the context was done, or the node stopped, before the write's
	// result arrived. The write may have been applied, or may be applied later, but never twice.
	// Pass [Error.Token] to [DB.Resolve] to learn the outcome.
	//
	// If a write that you then begin on the same node or client is applied, the first takes effect
	// before it or never. Only [WithToken] can apply it later.
	ErrUnknownOutcome = errs.ErrUnknownOutcome

	// ErrNotEverywhere means that a write was applied, but did not reach the commit level set by
	// [DB.WithCommit]. The missing members receive the write when they come back, unless they are
	// removed. Do not retry the write. Return values such as the version are valid, and
	// [DB.Resolve] also returns the version.
	ErrNotEverywhere = errs.ErrNotEverywhere

	// ErrRejected means that a write was not applied, and that the same write would fail again.
	// More specific errors, such as [ErrConflict], also match ErrRejected and give the reason.
	// After a conflict, read the data again and retry with the new values. If [DB.Update] has run
	// out of time for that, its error also matches the context's error, and it can be repeated.
	ErrRejected = errs.ErrRejected

	// ErrConflict means that a write's condition did not hold, or that data read by a transaction
	// changed before the commit. Nothing was applied. It implies ErrRejected.
	ErrConflict = errs.ErrConflict

	// ErrConditionEnded means that a write was not applied because the condition set by [DB.While]
	// does not hold. It implies ErrRejected.
	ErrConditionEnded = errs.ErrConditionEnded

	// ErrSessionExpired means that the cluster no longer has a write's result, because the writer's
	// session has expired or the result is too old; see [Token]. The write may have been applied
	// earlier, but will not be applied in the future.
	ErrSessionExpired = errs.ErrSessionExpired

	// ErrTooManyWriters means that more than 65,000 nodes and clients have written within the last
	// minute or since the last election, or that one client has opened too many sessions. It comes
	// with [ErrNotApplied]. Share one [DB] among goroutines, and close DBs that are no longer used.
	ErrTooManyWriters = errs.ErrTooManyWriters

	// ErrNoSpace means that the cluster refuses new data because its disks are full: fewer than a
	// majority of the voters have more free space than their [Storage.DiskReserve]. Reads,
	// deletions, leases, locks and membership changes still work, unless a disk is almost
	// completely full. Writes resume when space has been freed. The error comes with
	// [ErrNotApplied], or with [ErrUnknownOutcome] if an earlier attempt may have been applied.
	// [DB.CompactRange] returns ErrNoSpace if a compaction step does not fit on the disk.
	ErrNoSpace = errs.ErrNoSpace

	// ErrTransactionDone means that a transaction was already committed or discarded. It
	// implies ErrRejected.
	ErrTransactionDone = errs.ErrTransactionDone

	// ErrTooLarge means that a key, a value, a batch or the read set of a transaction
	// exceeds its limit: [Limits.MaxKeySize], [Limits.MaxValueSize], [Limits.MaxBatchSize],
	// [Limits.MaxReadSet]. A batch can also change too many entries of a table's indexes. It
	// implies ErrRejected.
	ErrTooLarge = errs.ErrTooLarge

	// ErrDenied means that a client, or a handle from [DB.As], lacks a permission. The message
	// names the permission; see [Cluster.Grant]. It implies ErrRejected.
	ErrDenied = errs.ErrDenied

	// ErrReadOnly means that a write targets a key that only its owner, such as a mirror, may
	// change; see [DB.Owners]. It implies ErrRejected.
	ErrReadOnly = errs.ErrReadOnly

	// ErrLeaseEnded means that a [Lease] has expired, was revoked, or never existed. A write that
	// required the lease was not applied. It implies ErrRejected.
	ErrLeaseEnded = errs.ErrLeaseEnded

	// ErrTTLUnspecified means that a write would make a key permanent without saying so. A put has
	// read its key if a condition of the same write covers the key, or if its transaction has got or
	// scanned it. If such a key has a TTL or a lease, the handle must choose: [DB.KeepTTL],
	// [DB.WithTTL], [DB.WithoutTTL] or [Lease.DB]. KeepTTL and [Tx.WithDB] have further cases. It
	// implies ErrRejected.
	ErrTTLUnspecified = errs.ErrTTLUnspecified

	// ErrTooManyLeases means that the cluster has reached its lease limit; see [DB.NewLease]. It
	// implies ErrRejected.
	ErrTooManyLeases = errs.ErrTooManyLeases

	// ErrUnsupported means that the cluster does not support a feature yet, because some members
	// run an older version of Skiff or are unreachable. errors.As finds a [*LevelError] that lists
	// these members. The same call succeeds once the upgrade is complete, so a write's error matches
	// [ErrNotApplied], or [ErrUnknownOutcome] for a retry with [WithToken].
	ErrUnsupported = errs.ErrUnsupported

	// ErrOutdated means that a version of Skiff is too old: this node's, for its data directory or
	// its cluster; a voter's, for this node; a node's, for this client; or a client's, for a request. The message names the
	// required version.
	ErrOutdated = errs.ErrOutdated

	// ErrNoLeader means that no leader with a quorum was found in time.
	ErrNoLeader = errs.ErrNoLeader

	// ErrUnreachable means that a node could not be dialed, that the [Network] at its address has
	// no node of that group, or that the connection was lost before the reply arrived.
	ErrUnreachable = errs.ErrUnreachable

	// ErrNotRunning means that the node was not started yet, or was stopped.
	ErrNotRunning = errs.ErrNotRunning

	// ErrStopping means that [Node.Stop] returned before the node had stopped, because a disk or
	// the [Transport] hangs. The shutdown continues in the background.
	ErrStopping = errs.ErrStopping

	// ErrStillVoter means that [Node.Stop] has stopped a voter that could not leave the cluster,
	// despite [Options.LeaveOnStop]. It wraps the cause. The cluster counts the node as a voter
	// that is down, unless a request that timed out still takes effect. Restart the node, or remove
	// it with [Node.Leave], before you stop another voter.
	ErrStillVoter = errs.ErrStillVoter

	// ErrFailed means that the node has stopped itself to protect its data: a disk write failed, or
	// the log has an entry that this version cannot decode. It wraps the cause, so errors.Is finds
	// errors such as syscall.ENOSPC.
	//
	// A node stops at the first failed write to its log, its vote or its state store, including
	// goleveldb's background compactions. It also stops if it cannot read its log. It does not
	// retry, because a disk that accepts a write after an error may have lost earlier writes. The
	// other members continue, and elect a new leader if necessary. To repair the node, fix the disk
	// and start a new [Node] with the same directory. While the disk keeps failing, Start returns
	// the error and changes nothing. Two errors do not stop a node: a failed read of the state
	// store ([ErrReadFailed]), and an invalid snapshot from the leader, which is transferred again.
	//
	// A hung disk does not cause ErrFailed; [Node.Stop] waits for it for a limited time. A leader
	// steps down and emits a [Warning] if its log or state store has been blocked for four times
	// [Timing.HeartbeatTimeout], and for twice as long as ever before. A leader also steps down if
	// its process runs out of file descriptors.
	ErrFailed = errs.ErrFailed

	// ErrDiverged means that a node has applied writes that its cluster does not have. This happens
	// when a majority continues without these writes, for example after data directories were
	// rolled back. The node has stopped itself and has kept the writes. The error also matches
	// [ErrFailed], and the node stops again after each restart.
	//
	// First find out which side the majority is on: a leader with a corrupt entry makes the healthy
	// nodes stop. To discard the writes, move the data directory away and restart the node. To keep
	// them, and lose all later writes of the cluster, stop all nodes and run [Recover] on this
	// directory.
	ErrDiverged = errs.ErrDiverged

	// ErrRolledBack means that a node's data directory was rolled back, for example to a VM
	// snapshot: other members have seen this node with a longer log. The node neither votes nor
	// acknowledges writes until a majority of the other voters has readmitted it, which happens
	// automatically. If too many members were rolled back, no majority can readmit them, and the
	// message describes the repair.
	ErrRolledBack = errs.ErrRolledBack

	// ErrReadFailed means that a node could not read its disk. It wraps the cause. Other nodes
	// still have the data. Corrupt data is reported as [ErrCorrupt]; a bad sector matches both
	// errors.
	ErrReadFailed = errs.ErrReadFailed

	// ErrViewLost means that the node that held a client's snapshot, iterator or transaction is
	// gone, or has closed it after it was idle for [Timing.ViewTimeout]. Open a new one. If the
	// error also matches ErrRejected, the client has too many of them open.
	ErrViewLost = errs.ErrViewLost

	// ErrPeersDisagree means that a node has detected a possible split brain:
	//   - Nodes list different initial members at their first start.
	//   - Two clusters both list the same node as a member.
	//   - There are several single-node clusters, or one next to the original cluster. This happens
	//     after [Recover] of several directories, or of one directory while the other members keep
	//     running.
	//   - A member has served a cluster that was recovered or restored from this node's.
	//
	// The message names the nodes and describes the repair.
	ErrPeersDisagree = errs.ErrPeersDisagree

	// ErrNotMember means that a node is not a member of the cluster, or not yet; or that a
	// data directory never belonged to a member.
	ErrNotMember = errs.ErrNotMember

	// ErrNodeRemoved means that the node was removed from its cluster, or has left it. The node has
	// stopped itself, because it no longer receives updates. To add it again, start it with
	// [Options.Join], or start it with [Options.AwaitJoin] and call [Node.Join] on a member.
	ErrNodeRemoved = errs.ErrNodeRemoved

	// ErrNodeReplaced means that the cluster has admitted another process, with an empty data
	// directory, at this node's address. This node has stopped itself.
	ErrNodeReplaced = errs.ErrNodeReplaced

	// ErrQuorum means that a membership change was refused because it would leave fewer
	// live voters than a quorum, or no voter at all.
	ErrQuorum = errs.ErrQuorum

	// ErrPeerRefused means that the peer refused a connection: it belongs to another cluster, uses
	// another protocol version, or is not the node that was dialed.
	ErrPeerRefused = errs.ErrPeerRefused

	// ErrOtherCluster means that all addresses of a client's cluster now lead to a different
	// cluster, for example because all nodes have lost their data. To use the new cluster, call
	// [Dial] again.
	ErrOtherCluster = errs.ErrOtherCluster

	// ErrInUse means that another process has the data directory open.
	ErrInUse = errs.ErrInUse

	// ErrMismatch means that a data directory does not match the address, cluster, log store or
	// format with which it was opened, or that its relative path can mean two directories.
	ErrMismatch = errs.ErrMismatch

	// ErrRecovering means that a [Recover] or [Relocate] of the data directory was
	// interrupted. Run it again before you start a node there.
	ErrRecovering = errs.ErrRecovering

	// ErrCorrupt means that stored data is corrupt or incomplete. The message names the file and
	// describes the repair. A restart repairs a corrupt state store from another member; see
	// [Damaged]. A client tries a read on every node before it returns ErrCorrupt. An open snapshot
	// or iterator returns ErrCorrupt immediately. The error then also matches [ErrViewLost] if a
	// new snapshot or iterator would use another node.
	ErrCorrupt = errs.ErrCorrupt
)

// Error describes a failed operation.
type Error struct {
	Op   string // the operation: "put", "read index", …
	Node string // the address of the node that handled it; may be empty
	Kind error  // a sentinel error of this package; may be nil
	Err  error  // the cause; may be nil

	// Token identifies the write if the error is ErrUnknownOutcome or ErrNotEverywhere; see
	// [DB.Resolve].
	Token Token
}

// Error returns one line of the form "skiff: op on node: kind: cause".
func (e *Error) Error() string {
	var b strings.Builder
	b.WriteString("skiff: ")
	b.WriteString(e.Op)
	if e.Node != "" {
		fmt.Fprintf(&b, " on %s", e.Node)
	}
	if e.Kind != nil {
		fmt.Fprintf(&b, ": %v", e.Kind)
	}
	if e.Err != nil {
		fmt.Fprintf(&b, ": %v", e.Err)
	}
	return b.String()
}

// Unwrap lets errors.Is and errors.As see both the kind and the cause.
func (e *Error) Unwrap() []error {
	var errs []error
	if e.Kind != nil {
		errs = append(errs, e.Kind)
	}
	if e.Err != nil {
		errs = append(errs, e.Err)
	}
	return errs
}

// OptionError reports an invalid option or argument. Nothing has been opened or written. It implies
// [ErrRejected].
type OptionError struct {
	Field  string // the invalid option or argument
	Reason string
}

func (e *OptionError) Error() string {
	return fmt.Sprintf("skiff: option %s: %s", e.Field, secure.Redact(e.Reason))
}

// Unwrap returns [ErrRejected].
func (e *OptionError) Unwrap() error { return ErrRejected }

// divergedError is an ErrDiverged with a log index. At or before that index, the node has applied
// an entry that differs from the entry that a leader has committed.
type divergedError struct{ index uint64 }

func (e *divergedError) Error() string {
	return fmt.Sprintf("%v, at log index %d or before: the leader's history differs, for example after a data directory was rolled back; "+
		"first find out which side the majority is on ('skiff peers'): if most voters have stopped like this one, keep their directories; "+
		"to discard the writes, move this node's data directory away and restart it; "+
		"to keep them and lose all later writes, stop all nodes and run 'skiff recover' on this directory",
		ErrDiverged, e.index)
}

func (e *divergedError) Unwrap() error { return ErrDiverged }

// Short names for functions that most files of this package use.

// stateError makes corruption of the state store match ErrCorrupt, and adds repair advice. It
// returns other errors unchanged.
func stateError(err error) error { return database.StateError(err) }

// withCause returns an error that matches the sentinel error kind, and wraps cause.
func withCause(kind, cause error) error { return errs.WithCause(kind, cause) }

// errorBeforeWrite classifies the error of a request that precedes a write, such as a feature level
// check. The write was not sent, so the result matches ErrNotApplied, which allows a retry.
// ErrDenied is returned unchanged, because a retry would be denied too.
func errorBeforeWrite(err error) error {
	if errors.Is(err, ErrDenied) {
		return err
	}
	return withCause(ErrNotApplied, err)
}

// gaveUp returns the error of a retry loop that has stopped. reason is why it stopped, and last is
// the last attempt's error, which may be nil.
func gaveUp(reason, last error) error { return session.GaveUp(reason, last) }

// contextError returns why ctx is done. It wraps a custom cause, so that the cause cannot be
// mistaken for the operation's own result.
func contextError(ctx context.Context) error { return errs.ContextError(ctx) }

// matchContext makes the *Error in err match both context.Cause(ctx) and ctx.Err(). Exported
// functions defer it with the caller's context before they derive another context.
func matchContext(ctx context.Context, err *error) {
	if e, ok := (*err).(*Error); ok && ctx.Err() != nil { //nolint:errorlint // a nested one belongs to another operation
		matching := *e
		matching.Err = errs.MatchContext(ctx, e.Err)
		*err = &matching
	}
}
