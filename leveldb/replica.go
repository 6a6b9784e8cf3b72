package leveldb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/logutil"
	"github.com/skiffdb/skiff/internal/rpc/address"
	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// replica is the configuration and the listener that this machine's members of all groups share.
type replica struct {
	address string // canonical, without a group
	options skiff.Options
	local   []string              // absolute paths that are not replicated
	logger  *slog.Logger          // for migration progress and failover; never blocks, see flushLog
	logs    *logutil.AsyncHandler // backs logger

	exclusive bool          // see ActiveOne
	lost      chan struct{} // see Lost
	reads     skiff.Consistency
	lockTTL   time.Duration                           // see Config.Failover
	onNode    func(database string, node *skiff.Node) // may be nil

	startContext context.Context // for Node.Start; tests inject a simulated disk through it

	mu              sync.Mutex
	onlyPath        string             // if exclusive: the only path that may be opened
	reportedMissing string             // the path for which OpenFile last returned ErrNotExist; see modeOf
	network         *skiff.Network     // nil while there are no members
	members         map[string]*member // the members that are starting or running, by group
}

// defaultMaxReadSet is above a Node's default, because goleveldb's transactions are meant for bulk
// imports. It holds about 87,000 keys of 32 bytes.
const defaultMaxReadSet = 4 << 20

// newReplica validates the arguments of Configure, and returns the configuration. It does not open
// the listener.
func newReplica(addr string, o skiff.Options, local []string) (*replica, error) {
	addr, o, err := groupopts.Check(addr, o)
	if err != nil {
		return nil, &skiff.OptionError{Field: "address", Reason: err.Error()}
	}
	if o.Network != nil {
		return nil, &skiff.OptionError{Field: "Network", Reason: "must be empty: Configure opens its own"}
	}

	o.MaxReadSet = cmp.Or(o.MaxReadSet, defaultMaxReadSet)
	r := &replica{
		address:      addr,
		options:      o,
		logs:         newLogHandler(o.Logger),
		lockTTL:      defaultLockTTL,
		startContext: context.Background(),
		lost:         make(chan struct{}),
		members:      map[string]*member{},
	}
	r.logger = slog.New(r.logs)

	for _, path := range local {
		if path == "" {
			continue
		}
		// Keep both meanings of "..". A program can open the path that filepath.Abs has returned.
		actual, lexical, err := datadir.Meanings(path)
		if err != nil {
			return nil, err
		}
		r.local = append(r.local, slices.Compact([]string{actual, lexical})...)
	}

	if o.Dir != "" {
		if err := groupopts.CheckDir(o.Dir); err != nil {
			return nil, &skiff.OptionError{Field: "Dir", Reason: err.Error()}
		}
	}

	// Validate the remaining options now, before the first database is opened. The listener's
	// options are validated when it opens.
	o.Listen = nil
	o.TLS = nil
	o.Transport = nil
	o.MaxClients = 0
	o.ClientMemory = 0
	// This node is never started, so its group name is arbitrary.
	_, err = skiff.New(address.WithGroup(addr, "check"), o)
	return r, err
}

// newLogHandler returns the handler for this package's own messages. It is asynchronous, because a
// machine that waits for its log would keep the lock without using it. logger may be nil.
func newLogHandler(logger *slog.Logger) *logutil.AsyncHandler {
	return logutil.NewAsyncHandler(cmp.Or(logger, slog.Default()).Handler())
}

// flushTimeout is how long a blocked log can delay Lost. It is less than the time between the loss
// of a lock and its expiry, which is a tenth of the TTL, for a TTL of 5 s.
const flushTimeout = 250 * time.Millisecond

// flushLog waits until the log is written. Call it before each point at which the program may exit.
func (r *replica) flushLog() { r.logs.Flush(flushTimeout) }

// staysLocal reports whether a path is excluded from replication.
func (r *replica) staysLocal(path string) bool {
	actual, lexical, err := datadir.Meanings(path)
	if err != nil {
		return false // openFile returns the error
	}

	for _, l := range r.local {
		if within(l, actual) || within(l, lexical) {
			return true
		}
	}
	return false
}

// within reports whether path is dir or is under dir.
func within(dir, path string) bool {
	rest, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rest)
}

// openFile opens the replicated database for a path.
func (r *replica) openFile(path string, o *opt.Options) (*DB, error) {
	path, err := datadir.Abs(path)
	if err != nil {
		return nil, err
	}
	if name := o.GetComparer().Name(); name != comparer.DefaultComparer.Name() {
		return nil, openError(path,
			fmt.Errorf("a replicated database sorts keys bytewise, and does not support comparer %s", name))
	}

	db, err := r.open(path, r.modeOf(path, o))
	r.recordExistence(path, err)
	if err != nil {
		return nil, openError(path, err)
	}
	return &DB{db}, nil
}

// open returns the backend of the member that WaitActive has started, or else of a new member.
func (r *replica) open(path string, mode openMode) (backend, error) {
	m, isNew, err := r.ensureMember(context.Background(), path, mode)
	if err != nil {
		return nil, err
	}
	if !isNew {
		if err := r.claim(m, mode); err != nil {
			return nil, err
		}
	}

	if mode.readOnly {
		_ = m.backend.SetReadOnly() // fails only if this machine has lost the lock, like all later calls
	}
	return m.backend, nil
}

// claim hands the member of WaitActive to OpenFile. After an error, it stays as it was.
func (r *replica) claim(m *member, mode openMode) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if m.isOpen {
		return errOpenAlready
	}

	err := m.checkMarker(mode)
	m.isOpen = err == nil
	return err
}

// waitActive implements [WaitActive] for a replicated path.
func (r *replica) waitActive(ctx context.Context, path string) error {
	path, err := datadir.Abs(path)
	if err != nil {
		return err
	}

	m, _, err := r.ensureMember(ctx, path, openMode{waitOnly: true})
	if err != nil {
		return openError(path, err)
	}
	if _, hasLock := m.backend.(*activeMember); r.exclusive && !hasLock {
		return openError(path, fmt.Errorf("%w, read-only and without the lock: close it first", errOpenAlready))
	}
	return nil
}

// openError returns the error of OpenFile or WaitActive. os.IsExist and os.IsNotExist unwrap only a
// PathError, and only one level.
func openError(path string, err error) error {
	return &fs.PathError{Op: "open", Path: path, Err: withLimitVariables(err)}
}

var errOpenAlready = fmt.Errorf("%w: this process has it open already", skiff.ErrInUse)

// ensureMember returns the started member for a path. It starts a new one with mode, unless another
// call has done so, or succeeds in doing so.
func (r *replica) ensureMember(ctx context.Context, path string, mode openMode) (m *member, isNew bool, err error) {
	if err := r.checkPath(path); err != nil {
		return nil, false, err
	}

	for {
		if m, isNew, err = r.register(path, mode); err != nil {
			return nil, false, err
		}
		if isNew {
			return m, true, m.start(ctx, mode)
		}

		select {
		case <-m.started:
		case <-ctx.Done():
		}
		if !isClosed(m.started) {
			return nil, false, errs.ContextCause(ctx)
		}
		if m.backend != nil {
			return m, false, nil
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// checkPath returns an error if a database at the absolute path cannot be replicated.
func (r *replica) checkPath(path string) error {
	if err := groupopts.CheckName(filepath.Base(path)); err != nil {
		return fmt.Errorf("the last part of a replicated path names its group: %w; rename it, or let it stay local",
			err)
	}

	dir, err := datadir.Abs(r.options.Dir)
	if err != nil {
		return err
	}
	if r.options.Dir != "" && (within(dir, path) || within(path, dir)) {
		return fmt.Errorf("%s is the cluster's data directory, and neither path may be within the other", r.options.Dir)
	}
	return nil
}

// register returns the member for a path. The caller must start it if it is new. The first member
// opens the shared Network.
func (r *replica) register(path string, mode openMode) (m *member, isNew bool, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.checkExclusive(path); err != nil {
		return nil, false, err
	}

	group := filepath.Base(path)
	switch m = r.members[group]; {
	case m == nil:
	case m.path != path:
		return nil, false, fmt.Errorf("%s is open as group %s, too: the last parts of all replicated paths must differ",
			m.path, group)
	case m.isOpen && !mode.waitOnly:
		return nil, false, errOpenAlready
	default:
		return m, false, nil
	}

	if r.network == nil {
		if r.network, err = skiff.NewNetwork(r.address, groupopts.Network(r.options)); err != nil {
			return nil, false, err
		}
	}

	m = &member{
		replica: r,
		network: r.network,
		path:    path,
		group:   group,
		started: make(chan struct{}),
		isOpen:  !mode.waitOnly,
	}
	r.members[group] = m
	return m, true, nil
}

// checkExclusive returns an error if, with ActiveOne, the process has lost its database or
// opens a second path. Standby machines block in OpenFile for the first database, so they would
// never start the members of a second. The first call records the path. The caller holds r.mu.
func (r *replica) checkExclusive(path string) error {
	if !r.exclusive {
		return nil
	}
	if isClosed(r.lost) {
		return errors.New("this process has lost the database: stop it, and start it again")
	}

	r.onlyPath = cmp.Or(r.onlyPath, path)
	if r.onlyPath != path {
		return fmt.Errorf("this program already uses %s, and SKIFF_ACTIVE=one allows only one replicated database: "+
			"list this path in SKIFF_LOCAL to keep it on this machine", r.onlyPath)
	}
	return nil
}

// unregister records that a database is closed. The last database closes the Network.
func (r *replica) unregister(group string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.members, group)
	if len(r.members) > 0 {
		return nil
	}

	err := r.network.Close()
	if err == nil {
		r.network = nil
	}
	return err
}
