package leveldb

import (
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// replica is the configuration and the listener that this machine's members of all groups share.
type replica struct {
	address string // canonical, without a group
	options skiff.Options
	local   []string     // absolute paths that are not replicated
	logger  *slog.Logger // for migration progress and failover

	exclusive bool          // see ReplicateOne
	lost      chan struct{} // see Lost
	reads     skiff.Consistency
	lockTTL   time.Duration                           // see Config.Failover
	onNode    func(database string, node *skiff.Node) // may be nil

	startContext context.Context // for Node.Start; tests inject a simulated disk through it

	mu       sync.Mutex
	onlyPath string            // if exclusive: the only path that may be opened
	network  *skiff.Network    // nil while no database is open
	open     map[string]string // paths of open databases, by group
}

// newReplica validates the arguments of Replicate, and returns the configuration. It does not open
// the listener.
func newReplica(addr string, o skiff.Options, local []string) (*replica, error) {
	addr, o, err := groupopts.Check(addr, o)
	if err != nil {
		return nil, &skiff.OptionError{Field: "address", Reason: err.Error()}
	}
	if o.Network != nil {
		return nil, &skiff.OptionError{Field: "Network", Reason: "must be empty: Replicate opens its own"}
	}
	r := &replica{
		address: addr, options: o, logger: o.Logger, lockTTL: defaultLockTTL, startContext: context.Background(),
		lost: make(chan struct{}), open: map[string]string{},
	}
	if r.logger == nil {
		r.logger = slog.New(slog.DiscardHandler)
	}
	if filter, ok := r.logger.Handler().(warnFilter); ok { // ConfigFromEnv quiets only the nodes
		r.logger = slog.New(filter.Handler)
	}
	for _, path := range local {
		if path == "" {
			continue
		}
		path, err := filepath.Abs(path)
		if err != nil {
			return nil, err
		}
		r.local = append(r.local, path)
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

// staysLocal reports whether a path is excluded from replication.
func (r *replica) staysLocal(path string) bool {
	path, err := filepath.Abs(path)
	if err != nil {
		return false // openFile returns the error
	}
	for _, l := range r.local {
		if within(l, path) {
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
	path, err := filepath.Abs(path)
	if err != nil {
		return nil, err
	}
	m := &member{replica: r, path: path, group: filepath.Base(path)}
	if err := address.CheckGroup(m.group); err != nil {
		return nil, fmt.Errorf("open %s: the last part of a replicated path names its group: %w; rename it, or let it stay local", path, err)
	}
	if o.GetComparer().Name() != comparer.DefaultComparer.Name() {
		return nil, fmt.Errorf("open %s: a replicated database sorts keys bytewise, and does not support comparer %s",
			path, o.GetComparer().Name())
	}
	if dir, err := filepath.Abs(r.options.Dir); err != nil || r.options.Dir != "" && (within(dir, path) || within(path, dir)) {
		return nil, fmt.Errorf("open %s: %s is the cluster's data directory, and neither path may be within the other", path, r.options.Dir)
	}
	db, err := m.start(o)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return &DB{db}, nil
}

// register records that a database is open, and returns the shared Network. The first database
// opens the Network.
func (r *replica) register(group, path string) (*skiff.Network, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.checkExclusive(path); err != nil {
		return nil, err
	}
	if other, ok := r.open[group]; ok && other == path {
		return nil, fmt.Errorf("%w: this process has it open already", skiff.ErrInUse)
	} else if ok {
		return nil, fmt.Errorf("%s is open as group %s, too: the last parts of all replicated paths must differ", other, group)
	}
	if r.network == nil {
		network, err := skiff.NewNetwork(r.address, groupopts.Network(r.options))
		if err != nil {
			return nil, err
		}
		r.network = network
	}
	r.open[group] = path
	return r.network, nil
}

// unregister records that a database is closed. The last database closes the Network.
func (r *replica) unregister(group string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.open, group)
	if len(r.open) > 0 {
		return nil
	}
	err := r.network.Close()
	if err == nil {
		r.network = nil
	}
	return err
}
