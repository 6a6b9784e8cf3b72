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
)

// The error of a write is of exactly one kind, which says whether the write was applied and whether to repeat it:
// [ErrNotApplied], [ErrUnknownOutcome], [ErrRejected], or, only with [DB.WithCommit], [ErrNotEverywhere].
//
// Errors while nodes, disks or networks fail are among the following, for errors.Is. A write's
// error has one of them as its cause, a read's error is one of them:
//
//   - [ErrNoLeader], [ErrUnreachable], context.DeadlineExceeded or another cause of the
//     context's end: no node that could help was found in time. Retry, or allow more time.
//   - [ErrTooManyWriters], of writes only: more processes write than the cluster has room for.
//   - [ErrNoSpace], of writes only: the disks are full. Delete data, and compact.
//   - [ErrNotRunning], [ErrFailed], [ErrNodeRemoved], [ErrNodeReplaced], [ErrNotMember]: this node
//     cannot serve. Use another one. A [DB] made by [Dial] does so by itself when its node has
//     stopped.
//   - [ErrReadFailed], [ErrCorrupt]: this node's disk cannot be read, or has damaged data. Use
//     another node.
//   - [ErrViewLost]: the node that held a client's snapshot, iterator or transaction is gone, or
//     has closed it because it was idle for [Timing.ViewTimeout]. Open a new one; [DB.Update] and
//     [DB.View] do so by themselves.
//   - [ErrConflict], of writes only: read again what the write was based on, and retry.
//   - [ErrSessionExpired], of a write with unknown outcome or of [DB.Resolve]: the cluster does
//     not remember the write. Read what it would have written.
//
// If the caller's context ends a call, the error matches both context.Cause(ctx) and ctx.Err(),
// and errors.As finds the cause. If it had ended before the call, the error is neither ErrNoLeader
// nor ErrUnreachable.
//
// Errors of goleveldb (leveldb.ErrNotFound, ErrClosed, ErrReadOnly, ErrSnapshotReleased,
// ErrIterReleased, …) are returned unwrapped, so that code written for goleveldb can compare them
// with ==. A write that returned one of them was not applied. All other errors are wrapped in an
// [*Error].
var (
	// ErrNotFound means that a key does not exist. It is goleveldb's own leveldb.ErrNotFound.
	ErrNotFound = leveldb.ErrNotFound

	// ErrNotApplied means that a write was not applied. It is safe to repeat it.
	ErrNotApplied = errs.ErrNotApplied

	// ErrUnknownOutcome means that the context ended, or the node stopped, before the result
	// of the write arrived. The write may have been applied or may still be, but never
	// twice. [DB.Resolve] returns its result, see [Error.Token].
	ErrUnknownOutcome = errs.ErrUnknownOutcome

	// ErrNotEverywhere means that a write was applied, but did not reach the level of [DB.WithCommit].
	// Members that return still receive it; removed members do not. Do not repeat the write. Returned
	// values, such as the version, are valid, and [DB.Resolve] returns the version, too.
	ErrNotEverywhere = errs.ErrNotEverywhere

	// ErrRejected means that a write was not applied, and that the same write would fail again. After a
	// conflict, read again and retry with what you have read. The more specific errors that imply
	// ErrRejected say why, such as [ErrConflict].
	ErrRejected = errs.ErrRejected

	// ErrConflict means that a condition of a write did not hold, or that data which a
	// transaction had read was changed before the commit. Nothing was applied. It implies
	// ErrRejected.
	ErrConflict = errs.ErrConflict

	// ErrConditionEnded means that the condition of [DB.While] does not hold, so that a write through its handle was not
	// applied. It implies ErrRejected.
	ErrConditionEnded = errs.ErrConditionEnded

	// ErrSessionExpired means that the cluster no longer remembers the result of a write, because it
	// has ended the writer's session or the result is too old, see [Token]. The write is not applied
	// from now on, but may have been before.
	ErrSessionExpired = errs.ErrSessionExpired

	// ErrTooManyWriters means that more than 65,000 nodes and clients have written within the last
	// minute or since the latest election, or that one client has opened too many sessions. It
	// comes with [ErrNotApplied]. Share one [DB] among goroutines, and close those that are no
	// longer used.
	ErrTooManyWriters = errs.ErrTooManyWriters

	// ErrNoSpace means that the cluster is read-only because its disks are full: fewer than a majority
	// of the voters have more free space than their [Storage.DiskReserve]. Reads, deletions, leases,
	// locks and membership changes go on, unless a disk has almost no space at all. Writes resume
	// when space has been freed. It comes with
	// [ErrNotApplied], or with [ErrUnknownOutcome] if an earlier attempt may have been applied.
	// [DB.CompactRange] returns it if one step of the compaction does not fit on the disk.
	ErrNoSpace = errs.ErrNoSpace

	// ErrTransactionDone means that a transaction was already committed or discarded. It
	// implies ErrRejected.
	ErrTransactionDone = errs.ErrTransactionDone

	// ErrTooLarge means that a key, a value, a batch or the read set of a transaction
	// exceeds its limit: [Limits.MaxKeySize], [Limits.MaxValueSize], [Limits.MaxBatchSize],
	// [Limits.MaxReadSet]. It implies ErrRejected.
	ErrTooLarge = errs.ErrTooLarge

	// ErrDenied means that a client, or a handle made by [DB.As], has no right to what it asked for.
	// The text names what was missing. See [Cluster.Grant]. It implies ErrRejected.
	ErrDenied = errs.ErrDenied

	// ErrReadOnly means that a write is about a key that only the owner of its prefix can change, such
	// as a mirror, see [DB.Owners]. It implies ErrRejected.
	ErrReadOnly = errs.ErrReadOnly

	// ErrLeaseEnded means that a [Lease] has ended, or that the cluster has none with this id. A write through its handle was
	// not applied. It implies ErrRejected.
	ErrLeaseEnded = errs.ErrLeaseEnded

	// ErrTooManyLeases means that the cluster has room for no more leases, see [DB.NewLease]. It implies ErrRejected.
	ErrTooManyLeases = errs.ErrTooManyLeases

	// ErrUnsupported means that the cluster does not support something yet: some of its members
	// run an older version of Skiff, or do not answer. errors.As finds a [*LevelError] that lists
	// them. It implies ErrRejected.
	ErrUnsupported = errs.ErrUnsupported

	// ErrOutdated means that a node's version of Skiff is too old for its data directory, or for
	// the cluster that it is to join. The text has the version that is needed.
	ErrOutdated = errs.ErrOutdated

	// ErrNoLeader means that no leader with a quorum was found in time.
	ErrNoLeader = errs.ErrNoLeader

	// ErrUnreachable means that no connection to a node could be opened, that its [Network] has no
	// node of that group, or that the connection was lost before the reply arrived.
	ErrUnreachable = errs.ErrUnreachable

	// ErrNotRunning means that the node was not started yet, or was stopped.
	ErrNotRunning = errs.ErrNotRunning

	// ErrStopping means that [Node.Stop] returned before the node had stopped, because a disk
	// or the [Transport] hangs. The node continues to stop in the background.
	ErrStopping = errs.ErrStopping

	// ErrFailed means that the node has stopped itself to protect its data: a disk refused a
	// write, or the log has an entry that this version cannot decode. The wrapped error is the
	// cause; errors.Is finds syscall.ENOSPC and the like.
	//
	// A node stops at the first failed write to its log, its vote or its state, including
	// compactions of goleveldb in the background, and when it cannot read its log. It does not try
	// again: a disk that accepts a write after an error may have lost earlier ones. The other
	// members continue, with a new leader if necessary. To repair the node, fix the disk and start
	// a new [Node] with the same directory. As long as the disk fails, Start returns the error and
	// changes nothing. Two errors do not stop a node: a failed read ([ErrReadFailed]), and an
	// invalid snapshot from the leader, which is transferred again.
	//
	// A disk that does not respond is no failure. [Node.Stop] waits for it for a while. A leader
	// whose log or state has waited for four times [Timing.HeartbeatTimeout], and twice as long as ever
	// before, gives up its leadership and emits a [Warning]. A leader whose process has no file
	// descriptor left does the same.
	ErrFailed = errs.ErrFailed

	// ErrDiverged means that a node has applied writes that its cluster does not have. That happens
	// when a majority continues without them, for example after older copies of data directories
	// were put back. The node has stopped itself, with [ErrFailed] too, and has kept the writes. It
	// also stops after each restart. To drop the writes, move the data directory away and restart the
	// node. To keep them, and lose what the cluster has written since, stop all nodes and [Recover]
	// this directory.
	ErrDiverged = errs.ErrDiverged

	// ErrRolledBack means that a node's data directory is an older copy of itself: other
	// members have seen a longer log. The node neither votes nor acknowledges writes until a
	// majority of the others has readmitted it, which happens by itself. If too many members
	// are older copies, no majority can readmit them; the error's text describes the repair.
	ErrRolledBack = errs.ErrRolledBack

	// ErrReadFailed means that a node could not read its disk. The wrapped error is the cause.
	// Other nodes have the data. Damaged data is [ErrCorrupt]; a bad sector matches both.
	ErrReadFailed = errs.ErrReadFailed

	// ErrViewLost means that the node that held a remote snapshot, iterator or transaction is
	// gone, or has closed it because it was idle for [Timing.ViewTimeout]. Open a new one. With ErrRejected, the
	// client has too many open.
	ErrViewLost = errs.ErrViewLost

	// ErrPeersDisagree means that nodes list different members when they start for the
	// first time, that two clusters have the same node as a member, or that there are several
	// clusters of one node, as after [Recover] of several directories, or of one while the others go on. The text names the nodes and
	// describes the repair.
	ErrPeersDisagree = errs.ErrPeersDisagree

	// ErrNotMember means that a node is not a member of the cluster, or not yet; or that a
	// data directory never belonged to a member.
	ErrNotMember = errs.ErrNotMember

	// ErrNodeRemoved means that the node was removed from its cluster, or has left it. It has
	// stopped itself, since its data is no longer updated. To add it again, start it with
	// [Options.Join], or with [Options.AwaitJoin] and have a member add it.
	ErrNodeRemoved = errs.ErrNodeRemoved

	// ErrNodeReplaced means that the cluster has admitted another process at this node's
	// address, one with an empty data directory. This node has stopped itself.
	ErrNodeReplaced = errs.ErrNodeReplaced

	// ErrQuorum means that a membership change was refused because it would leave fewer
	// live voters than a quorum, or no voter at all.
	ErrQuorum = errs.ErrQuorum

	// ErrPeerRefused means that the other side refused a connection: it belongs to another
	// cluster, has another protocol version, or is another node than the one dialled.
	ErrPeerRefused = errs.ErrPeerRefused

	// ErrOtherCluster means that another cluster answers at all addresses of a client's cluster, for example because
	// all nodes have lost their data. To use the new cluster, open a new client.
	ErrOtherCluster = errs.ErrOtherCluster

	// ErrInUse means that another process has the data directory open.
	ErrInUse = errs.ErrInUse

	// ErrMismatch means that a data directory belongs to another address, cluster, log store
	// or format than the one it was opened with.
	ErrMismatch = errs.ErrMismatch

	// ErrRecovering means that a [Recover] or [Relocate] of the data directory was
	// interrupted. Run it again before you start a node there.
	ErrRecovering = errs.ErrRecovering

	// ErrCorrupt means that stored data is damaged or incomplete. The text names the file and
	// says how to repair the node. A restart repairs a damaged state from another member, see [Damaged].
	// A client tries a read at each node before it returns ErrCorrupt. An open snapshot or iterator returns
	// it at once, with [ErrViewLost] if a new one would be opened at another node.
	ErrCorrupt = errs.ErrCorrupt
)

// Error is the error of an operation on a node.
type Error struct {
	Op   string // what was tried: "put", "read index", …
	Node string // the node that it was tried on or through; may be empty
	Kind error  // one of the sentinels above; may be nil
	Err  error  // the cause; may be nil

	// Token names the write, if the error is ErrUnknownOutcome or ErrNotEverywhere.
	Token Token
}

// Error gives one line: what was tried, where, what it means and why.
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

// OptionError is the error of an invalid option or argument. Nothing has been opened or written. It
// implies [ErrRejected].
type OptionError struct {
	Field  string // the invalid option or argument
	Reason string
}

func (e *OptionError) Error() string {
	return fmt.Sprintf("skiff: option %s: %s", e.Field, e.Reason)
}

// Unwrap returns [ErrRejected].
func (e *OptionError) Unwrap() error { return ErrRejected }

// divergedError is the ErrDiverged of a node that has applied an entry, at index or before, in whose
// place a leader has committed another one.
type divergedError struct{ index uint64 }

func (e *divergedError) Error() string {
	return fmt.Sprintf("%v, at log index %d or before: a majority went on without them, as when an older copy of a data directory is put back; "+
		"move this node's data directory away and restart it to drop them, or stop all nodes and run 'skiff recover' on it to keep them and drop what was written since",
		ErrDiverged, e.index)
}

func (e *divergedError) Unwrap() error { return ErrDiverged }

// Short names for functions that most files of this package use.

func stateError(err error) error { return database.StateError(err) }

func withCause(kind, cause error) error { return errs.WithCause(kind, cause) }

// beforeWrite classifies the error of a request that precedes a write. A retry can help, unless the
// caller lacks a permission.
func beforeWrite(err error) error {
	if errors.Is(err, ErrDenied) {
		return err
	}
	return withCause(ErrNotApplied, err)
}

func gaveUp(reason, last error) error { return session.GaveUp(reason, last) }

func contextError(ctx context.Context) error { return errs.ContextError(ctx) }

// matchContext makes the *Error in err match both the cause and the Err of the caller's context.
// Functions that derive another context from it defer this first.
func matchContext(ctx context.Context, err *error) {
	if e, ok := (*err).(*Error); ok && ctx.Err() != nil { //nolint:errorlint // a nested one belongs to another operation
		matching := *e
		matching.Err = errs.MatchContext(ctx, e.Err)
		*err = &matching
	}
}
