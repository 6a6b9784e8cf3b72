package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// This file has what "skiff serve" decides from the content of --dir.

// storedIdentity returns the content of the node's skiff.json, or datadir.ErrNone.
func (s *nodeServer) storedIdentity() (datadir.Identity, error) {
	if s.options.InMemory || s.options.Dir == "" {
		return datadir.Identity{}, datadir.ErrNone
	}
	return datadir.ReadIdentity(s.options.Dir)
}

// isNew reports whether the node has never been in a cluster. An unreadable directory is not new.
func (s *nodeServer) isNew() bool {
	id, err := s.storedIdentity()
	return errors.Is(err, datadir.ErrNone) || err == nil && id.ClusterID == ""
}

// checkOptions validates the node's options. If the node has a data directory, an --expect that
// does not match --peer only gets a warning: both are for the bootstrap, and lists get edited later.
func (s *nodeServer) checkOptions() error {
	if s.firstStartErr != nil && s.isNew() {
		return s.firstStartErr
	}

	s.ignoreUnusedNonvoter()
	_, err := skiff.New(s.address, s.options)
	if err == nil {
		err = s.checkExpectCountsSelf()
	}

	if invalid, ok := errors.AsType[*skiff.OptionError](err); !ok || invalid.Field != "Expect" || s.options.Expect < 0 {
		return err
	}
	// Not 0: the directory may be from before the bootstrap, which must still need all members.
	matching, nodes := s.options, countNodes(append([]string{s.address}, s.options.Peers...))
	matching.Expect = nodes
	if !s.isNew() && (len(matching.Peers) == 0 || matching.AwaitJoin) { // no number is valid then
		matching.Expect = 0
	}
	if _, otherErr := skiff.New(s.address, matching); otherErr != nil {
		return err
	}
	if _, readErr := s.storedIdentity(); errors.Is(readErr, datadir.ErrNone) {
		return fmt.Errorf("%w; to add this node to a running cluster, leave it out of --peer, and name a member in --join", err)
	}
	fmt.Fprintf(s.e.Stderr, "warning: --expect is %d, but --peer and this node make %d; both are only for the bootstrap, and %s is not new\n",
		s.options.Expect, nodes, s.options.Dir)
	s.options = matching
	return nil
}

// checkExpectCountsSelf returns an error if --peer and --expect both omit a node that does not
// join. skiff.New accepts that, but a new node would wait in vain: it probably lacks --join.
func (s *nodeServer) checkExpectCountsSelf() error {
	o := s.options
	nodes := countNodes(append([]string{s.address}, o.Peers...))
	joins := len(o.Join) > 0 || o.Discover != nil
	if joins || o.Expect == 0 || o.Expect == nodes {
		return nil
	}

	reason := fmt.Sprintf("is %d, but Peers and this node make %d; the numbers must match", o.Expect, nodes)
	return &skiff.OptionError{Field: "Expect", Reason: reason}
}

// ignoreUnusedNonvoter drops --nonvoter, with a warning, if the node is already a member and does
// not join. The systemd unit passes --join only once, and its other flags at each start.
func (s *nodeServer) ignoreUnusedNonvoter() {
	o := &s.options
	if !o.Nonvoter || len(o.Join) > 0 || o.Discover != nil || o.AwaitJoin {
		return
	}
	if id, err := s.storedIdentity(); err == nil && id.ClusterID != "" {
		fmt.Fprintf(s.e.Stderr, "warning: --nonvoter applies only with --join; the node keeps its role\n")
		o.Nonvoter = false
	}
}

// countNodes returns the number of different nodes in a list of addresses.
func countNodes(addresses []string) int {
	nodes := make([]string, len(addresses))
	for i, a := range addresses {
		nodes[i], _ = address.Canonical(a) // skiff.New reports invalid addresses
	}
	slices.Sort(nodes)
	return len(slices.Compact(nodes))
}

// mayRejoin reports whether the data directory is a member's, and the options would make the node
// join again after a removal. Such a node may have been removed while it was down.
func (s *nodeServer) mayRejoin() bool {
	id, err := s.storedIdentity()
	if err != nil || id.ClusterID == "" || id.Gone == datadir.Removed || id.Gone == datadir.Left {
		return false
	}
	o := s.options
	returnsToPeers := id.Gone == datadir.Leaving && o.LeaveOnStop && len(o.Peers) > 0
	return len(o.Join) > 0 || o.Discover != nil || o.AwaitJoin || returnsToPeers
}

// usedDir records the data directory that this process has used. Automatic restarts wait for that
// directory. Otherwise they would serve whatever is on the mount point of a volume that was
// unmounted for fsck: a new, empty database, or an older copy of the data.
type usedDir struct {
	volume disk.Volume // of the latest node; nil until one has opened the directory
	opened bool        // a node has started successfully
	// identity is from the latest successful start.
	identity datadir.Identity
	// laterStarts counts the calls of Node.Start since then. One that fails may or may not have
	// recorded itself in the directory.
	laterStarts uint64
}

// matches reports whether id can be the identity of the used directory. A copy of that directory
// has the same cluster ID, but other starts.
func (u *usedDir) matches(id datadir.Identity) bool {
	used := u.identity
	if used.ClusterID != "" && id.ClusterID != used.ClusterID {
		return false
	}
	return id.StartNonce == used.StartNonce || used.Start < id.Start && id.Start <= used.Start+u.laterStarts
}

// remember records the data directory of the running node. It does not read the directory, which
// may be gone already.
func (u *usedDir) remember() {
	if u.volume != nil {
		u.opened, u.identity, u.laterStarts = true, u.volume.Identity(), 0
	}
}

// guardedDir is a data directory that opens only if it is the used one. The directory can vanish
// after checkDir, and a check after Node.Start would come too late: the node serves by then.
type guardedDir struct {
	disk.Directory
	used *usedDir
}

// Open implements disk.Disk.
func (g guardedDir) Open(address, logStore string) (_ disk.Volume, err error) {
	if g.used.opened {
		g.used.volume, err = g.reopen(address, logStore)
	} else {
		g.used.volume, err = g.Directory.Open(address, logStore)
	}
	return g.used.volume, err
}

func (g guardedDir) reopen(address, logStore string) (disk.Volume, error) {
	gone := fmt.Errorf("%w: %s", datadir.ErrGone, g.Directory)
	dir, err := datadir.Reopen(string(g.Directory), address, logStore)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, gone
	case err != nil:
		return nil, err
	case !g.used.matches(dir.Identity()) || dir.CheckPresent() != nil:
		return nil, errors.Join(gone, dir.Close())
	}
	g.used.laterStarts++
	return disk.Dir{Dir: dir}, nil
}

// startNode starts a node. After the first start, it accepts only the same data directory.
func (s *nodeServer) startNode(ctx context.Context, node *skiff.Node) error {
	if simulated := disk.From(ctx) != nil; !simulated && !s.options.InMemory {
		ctx = disk.With(ctx, guardedDir{disk.Directory(s.options.Dir), s.used})
	}
	if err := node.Start(ctx); err != nil {
		return err
	}
	s.used.remember()
	return nil
}

// errUnreadableDir means that the file system cannot tell whether the used directory is there.
var errUnreadableDir = errors.New("the data directory cannot be read")

// checkDir returns a datadir.ErrGone if the directory that this process has used is missing or has
// lost its raft/, or if another directory is in its place. It returns errUnreadableDir after an
// error of the file system, and leaves other problems to Node.Start.
func (s *nodeServer) checkDir() error {
	if !s.used.opened {
		return nil
	}
	id, err := s.storedIdentity()
	if errors.Is(err, datadir.ErrNone) || err == nil && !s.used.matches(id) {
		return fmt.Errorf("%w: %s", datadir.ErrGone, s.options.Dir)
	}
	if _, unreadable := errors.AsType[*fs.PathError](err); unreadable {
		return fmt.Errorf("%w: %w", errUnreadableDir, err)
	}
	return datadir.CheckRaftPresent(s.options.Dir)
}
