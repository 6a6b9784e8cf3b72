package leveldb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/groupopts"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// configured is set by [Replicate].
var configured atomic.Pointer[replica]

// Replicate makes all later calls of [OpenFile] and [RecoverFile] return handles on a cluster. Call
// it once, before you open a database. Databases at or under the local paths are not replicated.
//
// address is where the other machines reach this machine: host or host:port, with the default port
// 9163. The listener opens with the first database, and closes with the last. o.Peers lists all
// machines. o.Dir is the directory for the cluster's data, and must be separate from the program's
// database paths. Each database is a Raft group (see [skiff.Network]), named after the last element
// of its path. To add a machine later, or to replace one that has lost its disk, list some existing
// machines in o.Join.
//
// All machines can have a database open at the same time. That is safe only if none of the
// program's writes depends on an earlier read or on in-memory state. Other programs must use
// [ReplicateOne].
//
// Replicate returns an [*skiff.OptionError] if an option is invalid.
func Replicate(address string, o skiff.Options, local ...string) error {
	return replicate(address, o, local, activeOnAll)
}

// ReplicateOne is [Replicate] with active/passive failover, for programs that were written to run
// as a single process. Only one machine at a time has the database open. On the other machines
// [OpenFile] blocks, while their members replicate the data. Failover is immediate after
// [DB.Close], and takes up to 20 s after a crash. With ReadOnly, OpenFile does not wait for the
// active machine.
//
// A program can have only one such database. A process that loses the database must exit; see
// [Lost].
func ReplicateOne(address string, o skiff.Options, local ...string) error {
	return replicate(address, o, local, activeOnOne)
}

// Values for the exclusive argument of replicate.
const (
	activeOnAll = false // see Replicate
	activeOnOne = true  // see ReplicateOne
)

// replicate implements Replicate and ReplicateOne. With exclusive, only one machine at a time may
// have the database open for writing.
func replicate(address string, o skiff.Options, local []string, exclusive bool) error {
	r, err := newReplica(address, o, local)
	if err != nil {
		return err
	}
	r.exclusive = exclusive
	return configure(r)
}

// configure makes r the process's replication settings. It fails if they are already set.
func configure(r *replica) error {
	r.lost = lost // the channel that Lost returns
	if !configured.CompareAndSwap(nil, r) {
		return errors.New("leveldb: Replicate was called before")
	}
	return nil
}

// ReplicateFromEnv calls [ReplicateOne] or [Replicate] with settings from environment variables.
// Without SKIFF_ADDRESS it changes nothing.
//
//	SKIFF_ADDRESS    the address of this machine
//	SKIFF_ACTIVE     "one" selects ReplicateOne, "all" selects Replicate;
//	                 unset means "all", with a warning
//	SKIFF_PEERS      the addresses of all machines, separated by commas or spaces
//	SKIFF_JOIN       on a machine that is added later: the addresses of some existing machines
//	SKIFF_DIR        the directory for the cluster's data
//	SKIFF_LOCAL      paths of databases that are not replicated, separated as in PATH
//	SKIFF_TLS_CA, SKIFF_TLS_CERT, SKIFF_TLS_KEY, SKIFF_TLS_MEMBER_NAME    see [skiff.TLS]
//
// Warnings and migration progress are logged to slog.Default().
func ReplicateFromEnv() error {
	addr := strings.TrimSpace(os.Getenv("SKIFF_ADDRESS"))
	if addr == "" {
		if os.Getenv("SKIFF_PEERS") != "" || os.Getenv("SKIFF_JOIN") != "" {
			slog.Warn("SKIFF_ADDRESS is not set, so databases stay on this machine, although SKIFF_PEERS or SKIFF_JOIN is set")
		}
		return nil
	}
	o := skiff.Options{
		Peers: address.Split(os.Getenv("SKIFF_PEERS")), Join: address.Split(os.Getenv("SKIFF_JOIN")),
		Dir: os.Getenv("SKIFF_DIR"), Logger: slog.New(warnFilter{slog.Default().Handler()}),
	}
	security := skiff.TLS{
		CAFile: os.Getenv("SKIFF_TLS_CA"), CertFile: os.Getenv("SKIFF_TLS_CERT"), KeyFile: os.Getenv("SKIFF_TLS_KEY"),
		MemberName: os.Getenv("SKIFF_TLS_MEMBER_NAME"),
	}
	if security != (skiff.TLS{}) {
		o.TLS = &security
	}
	r, err := newReplica(addr, o, filepath.SplitList(os.Getenv("SKIFF_LOCAL")))
	if err != nil {
		return err
	}
	r.logger = slog.Default()
	switch active := strings.TrimSpace(os.Getenv("SKIFF_ACTIVE")); active {
	case "one":
		r.exclusive = true
	case "all":
	case "":
		r.logger.Warn("several machines can have a database open at the same time, and overwrite each other's changes: " +
			"set SKIFF_ACTIVE=one, or SKIFF_ACTIVE=all if this program allows for that")
	default:
		return &skiff.OptionError{Field: "SKIFF_ACTIVE", Reason: fmt.Sprintf("is %q; set one or all", active)}
	}
	return configure(r)
}

// warnFilter drops a node's log records below LevelWarn, to keep them out of the program's log.
type warnFilter struct{ slog.Handler }

func (w warnFilter) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && w.Handler.Enabled(ctx, level)
}

func (w warnFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warnFilter{w.Handler.WithAttrs(attrs)}
}
func (w warnFilter) WithGroup(name string) slog.Handler { return warnFilter{w.Handler.WithGroup(name)} }

// replica is the configuration and the listener that this machine's members of all groups share.
type replica struct {
	address string // canonical, without a group
	options skiff.Options
	local   []string     // absolute paths that are not replicated
	logger  *slog.Logger // for migration progress and failover

	exclusive bool          // see ReplicateOne
	lost      chan struct{} // see Lost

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
	r := &replica{address: addr, options: o, logger: o.Logger, lost: make(chan struct{}), open: map[string]string{}}
	if r.logger == nil {
		r.logger = slog.New(slog.DiscardHandler)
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
		return nil, fmt.Errorf("open %s: a replicated database sorts keys bytewise, and does not support comparer %s", path, o.GetComparer().Name())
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

// member is this machine's node in the Raft group of one database.
type member struct {
	*skiff.DB
	replica     *replica
	path, group string
	node        *skiff.Node
}

func (m *member) snapshot() (snapshot, error)       { return m.GetSnapshot() }
func (m *member) transaction() (transaction, error) { return m.OpenTransaction() }

// start starts this machine's node for the database, waits for a quorum and for the migration, and
// returns the database. After an error, the node is stopped.
func (m *member) start(o *opt.Options) (db backend, err error) {
	network, err := m.replica.register(m.group, m.path)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, m.stop())
		}
	}()
	options := groupopts.Group(m.replica.options, network, m.group)
	if initial := m.initialMembers(); len(initial) > 1 {
		options.Expect = len(initial) // bootstrap only when all machines have started
	}
	if m.node, err = skiff.New(network.Address(m.group), options); err != nil {
		return nil, err
	}
	ctx := context.Background() // OpenFile takes no context; the node logs what it waits for
	if err := m.node.Start(ctx); err != nil {
		return nil, err
	}
	if err := m.node.WaitReady(ctx); err != nil {
		return nil, err
	}
	m.DB = m.node.DB()
	if err := m.ensureMigrated(ctx, o); err != nil {
		return nil, err
	}
	return m.open(ctx, o)
}

// Close closes the database, and stops this machine's node.
func (m *member) Close() error {
	if err := m.DB.Close(); err != nil {
		return err
	}
	return m.stop()
}

// stopTimeout is how long Close waits for a hung disk.
const stopTimeout = 10 * time.Second

// stop stops the node, if there is one, and unregisters the database.
func (m *member) stop() error {
	var err error
	if m.node != nil {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		err = m.node.Stop(ctx)
	}
	return errors.Join(err, m.replica.unregister(m.group))
}
