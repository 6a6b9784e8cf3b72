package membership

import (
	"context"
	"fmt"
	"go/version"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/sched"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/rpc/wire"
)

// Any voter can become the leader, and then has to serve all of this node's requests. So a node
// neither starts nor joins beside a voter that is older than wire.OldestPeer. It asks the
// voters only during an upgrade. Afterwards, the feature level keeps such versions out.

// versionCheckTimeout bounds how long a voter that does not answer delays a start or a join. It
// covers a TLS handshake and a request, four round trips, at 500 ms each.
const versionCheckTimeout = 2 * time.Second

// IsTooOld reports whether a peer's version of Skiff is before wire.OldestPeer.
func IsTooOld(peerVersion string) bool {
	// All older releases report a version, with the syntax of Go's own.
	v := "go" + peerVersion
	return version.IsValid(v) && version.Compare(v, "go"+wire.OldestPeer) < 0
}

// RefuseOldVoters returns [errs.ErrOutdated] if a voter in this node's state is running a version
// that is too old. Call it before raft starts.
func (m *Bootstrapper) RefuseOldVoters(ctx context.Context) error {
	var voters []string
	for _, member := range m.config.State.Members().List {
		if member.Voter {
			voters = append(voters, member.Address)
		}
	}

	return m.checkVersions(ctx, voters, func(ctx context.Context, voter string) (Hello, error) {
		// Until raft has started, the node must not open its regular connections.
		h, err := m.config.Network.HelloAnyCluster(ctx, voter)
		if err == nil && h.Cluster != m.config.Cluster.Known() {
			err = errs.ErrPeerRefused
		}
		return h, err
	})
}

// refuseOldCluster returns [errs.ErrOutdated] if a node that is not admitted would become a member
// beside a voter that is too old. answers are the replies of its peers.
func (m *Bootstrapper) refuseOldCluster(ctx context.Context, answers []Hello) error {
	var voters []string
	for _, peer := range answers {
		if peer.Level >= m.config.Level {
			continue // that peer has checked the voters itself
		}
		voters = append(voters, peer.Voters...)
		if slices.Contains(peer.Initial, m.config.Address) { // it would bootstrap with this node
			voters = append(voters, peer.Address)
		}
	}

	slices.Sort(voters)
	return m.checkVersions(ctx, slices.Compact(voters), m.config.Network.Hello)
}

// checkVersions asks the other voters concurrently, and returns an error for one that is too old. It
// ignores those for which hello fails.
func (m *Bootstrapper) checkVersions(
	ctx context.Context, voters []string, hello func(ctx context.Context, voter string) (Hello, error),
) error {
	ctx, cancel := sched.WithTimeout(ctx, versionCheckTimeout)
	defer cancel()

	requests, ctx := errgroup.WithContext(ctx)
	for _, voter := range without(voters, m.config.Address) {
		requests.Go(func() error {
			if h, err := hello(ctx, voter); err == nil && IsTooOld(h.Version) {
				return oldVoterError(h, m.config.Version)
			}
			return nil
		})
	}
	return requests.Wait()
}

func oldVoterError(voter Hello, ownVersion string) error {
	return fmt.Errorf("%w: the voter %s runs %s, which cannot be in one cluster with %s; "+
		"first upgrade the nodes one by one to %[5]s, or, if they have disks, stop all and then start them with %[4]s",
		errs.ErrOutdated, address.Short(voter.Address), voter.Version, ownVersion, wire.OldestPeer)
}
