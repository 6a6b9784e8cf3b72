package errs

import "errors"

// The four kinds of write errors. The error of a failed write matches exactly one of them, except
// for goleveldb's own errors, such as leveldb.ErrClosed, which match none. Package skiff documents
// each kind.
var (
	ErrNotApplied     = errors.New("not applied")
	ErrUnknownOutcome = errors.New("outcome unknown")
	ErrRejected       = errors.New("rejected")
	ErrNotEverywhere  = errors.New("applied, but not everywhere")
)

// Reasons for which a write is rejected. Each implies ErrRejected.
var (
	ErrConflict        = NewRejection("conflict")
	ErrConditionEnded  = NewRejection("the condition of the handle does not hold")
	ErrTooLarge        = NewRejection("too large")
	ErrDenied          = NewRejection("denied")
	ErrReadOnly        = NewRejection("read-only")
	ErrTransactionDone = NewRejection("transaction already closed")
	ErrLeaseEnded      = NewRejection("the lease has ended")
	ErrTTLUnspecified  = NewRejection("the TTL is not specified")
	ErrTooManyLeases   = NewRejection("too many leases")
)

// ErrNoSpace does not imply ErrRejected: the same write succeeds once disk space has been freed.
var ErrNoSpace = NewControl("not enough disk space")

// ErrUnsupported does not imply ErrRejected either: the same write succeeds after the upgrade.
var ErrUnsupported = errors.New("not supported by all members yet")

// Errors of sessions and of views.
var (
	ErrSessionExpired = errors.New("session expired")
	ErrTooManyWriters = errors.New("too many writers")
	ErrViewLost       = errors.New("view lost")
)

// Errors of reaching a node or the leader.
var (
	ErrNoLeader = errors.New("no leader")
	// ErrUnreachable means that no connection to a node could be made, or that it was closed before
	// the request was sent.
	ErrUnreachable = NewControl("unreachable")
	// ErrPeerRefused means that a node does not accept the connection, or is not the one dialled.
	ErrPeerRefused  = NewControl("refused")
	ErrOtherCluster = NewControl("all known nodes belong to another cluster")
)

// Errors of a node that cannot serve.
var (
	ErrNotRunning = errors.New("node is not running")
	ErrStopping   = errors.New("still stopping")
	ErrFailed     = errors.New("node has failed")
	ErrDiverged   = errors.New("this node has applied writes that the cluster does not have")
	ErrReadFailed = errors.New("reading the disk failed")
	ErrOutdated   = errors.New("version of Skiff too old")
)

// Errors of membership.
var (
	ErrPeersDisagree = errors.New("nodes disagree on who makes a cluster")
	ErrNotMember     = errors.New("not a member of the cluster")
	ErrNodeRemoved   = errors.New("removed from the cluster")
	ErrNodeReplaced  = errors.New("replaced by another process at the same address")
	ErrRolledBack    = errors.New("this node's data directory is an older copy")
	ErrQuorum        = errors.New("would lose the quorum")
	ErrStillVoter    = errors.New("stopped, but still a voter")
)

// Errors of a data directory.
var (
	ErrInUse      = errors.New("data directory in use")
	ErrMismatch   = errors.New("data directory does not match")
	ErrRecovering = errors.New("data directory is being recovered")
	// ErrCorrupt is about this node's disk. Package storage has its own ErrCorrupt, because it also
	// decodes snapshot transfers, which may have been damaged on the network.
	ErrCorrupt = errors.New("data is damaged")
)

// NewRejection returns an error that implies ErrRejected.
func NewRejection(text string) error { return &rejection{text} }

// rejection is the type of the errors from NewRejection.
type rejection struct{ text string }

func (r *rejection) Error() string { return r.text }
func (r *rejection) Unwrap() error { return ErrRejected }

// NewControl returns a sentinel error for control flow: Skiff tests for it to decide whether and
// where to retry. An application could cancel its context with such an error as the cause, and
// trigger a wrong retry. To prevent that, [ContextError] hides these sentinels from errors.Is.
func NewControl(text string) error { return &control{text} }

// control is the type of the errors from NewControl, by which ContextError recognizes them.
type control struct{ text string }

func (c *control) Error() string { return c.text }
