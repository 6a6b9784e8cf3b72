package skiff

import "context"

// Deprecated: use [Leases.Revoke].
func (l Leases) End(ctx context.Context, id uint64) error { return l.Revoke(ctx, id) }

// These aliases keep programs written before 0.1.0 compiling. docs/old-upgrades.md lists the other
// API changes since then.

const (
	// Deprecated: use [LinearizableReads].
	Linearizable Consistency = LinearizableReads
	// Deprecated: use [StaleReads].
	Stale Consistency = StaleReads

	// Deprecated: use [ForceLeave].
	Force LeaveOption = ForceLeave

	// Deprecated: use [KindTransferProgress].
	KindInstallProgress EventKind = KindTransferProgress
	// Deprecated: use [KindSnapshotReceived].
	KindInstalled EventKind = KindSnapshotReceived
)

var (
	// Deprecated: use [ErrNodeRemoved].
	ErrRemoved = ErrNodeRemoved
	// Deprecated: use [ErrNodeReplaced].
	ErrReplaced = ErrNodeReplaced
	// Deprecated: use [ErrPeerRefused].
	ErrRefused = ErrPeerRefused
)

type (
	// Deprecated: use [MemberStatus].
	Peer = MemberStatus
	// Deprecated: use [SnapshotTransfer].
	Install = SnapshotTransfer
	// Deprecated: use [TransferProgress].
	InstallProgress = TransferProgress
	// Deprecated: use [SnapshotReceived].
	Installed = SnapshotReceived
)

// Deprecated: use [WithToken].
func Once(token Token) Condition { return WithToken(token) }
