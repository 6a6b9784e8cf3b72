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

// Replicate makes [OpenFile] and [RecoverFile] return handles on a cluster from now on. Call it once, before the first of
// them. Databases at the local paths, and below them, stay on this machine.
//
// The address is that of this machine, by which the others reach it: host or host:port; the port is 9163 if there is none.
// It is opened with the first database, and closed with the last one. o.Peers lists all machines, and o.Dir is a directory
// for the cluster's data, where no program looks for its own databases. Each database is a group, see [skiff.Network], whose
// name is the last part of its path. To add a machine later, or replace one that has lost its disk, list some others in o.Join.
//
// All machines can have a database open at the same time. That is right for a program only if no write depends on what it has read
// before, or has in memory. For all others, use [ReplicateOne].
//
// The error is an [*skiff.OptionError] if an option is wrong.
func Replicate(address string, o skiff.Options, local ...string) error {
	return replicate(address, o, local, false)
}

// ReplicateOne is [Replicate] for programs that were written for one process: one machine at a time has the database open.
// On the others [OpenFile] waits, and their members keep copies of the data. The next machine has the database at once after
// [DB.Close], and within 20 s after the death of a process. With ReadOnly, OpenFile does not wait.
//
// A program has one such database. A process can lose it, and has to end then, see [Lost].
func ReplicateOne(address string, o skiff.Options, local ...string) error {
	return replicate(address, o, local, true)
}

func replicate(address string, o skiff.Options, local []string, exclusive bool) error {
	r, err := newReplica(address, o, local)
	if err != nil {
		return err
	}
	r.exclusive = exclusive
	return configure(r)
}

func configure(r *replica) error {
	r.lost = lost
	if !configured.CompareAndSwap(nil, r) {
		return errors.New("leveldb: Replicate was called before")
	}
	return nil
}

// ReplicateFromEnv calls [ReplicateOne] or [Replicate] with what the environment says. Without SKIFF_ADDRESS it changes nothing.
//
//	SKIFF_ADDRESS    the address of this machine
//	SKIFF_ACTIVE     one: one machine at a time has the database open, as with ReplicateOne; all: all can have it open, as
//	                 with Replicate; without it they can, too, with a warning
//	SKIFF_PEERS      the addresses of all machines, separated by commas or spaces
//	SKIFF_JOIN       on a machine that is added later: the addresses of some others
//	SKIFF_DIR        the directory for the cluster's data
//	SKIFF_LOCAL      paths of databases that stay on this machine, separated as in PATH
//	SKIFF_TLS_CA, SKIFF_TLS_CERT, SKIFF_TLS_KEY, SKIFF_TLS_MEMBER_NAME    files and a name, as in [skiff.TLS]
//
// Warnings, and how far the data has moved, go to slog.Default().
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

// warnFilter passes on only what a program's log should have of a node.
type warnFilter struct{ slog.Handler }

func (w warnFilter) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn && w.Handler.Enabled(ctx, level)
}

func (w warnFilter) WithAttrs(attrs []slog.Attr) slog.Handler {
	return warnFilter{w.Handler.WithAttrs(attrs)}
}
func (w warnFilter) WithGroup(name string) slog.Handler { return warnFilter{w.Handler.WithGroup(name)} }

// replica is what this machine's members of all groups share.
type replica struct {
	address string // canonical, without a group
	options skiff.Options
	local   []string     // absolute
	logger  *slog.Logger // for how far data has moved

	exclusive bool          // see ReplicateOne
	lost      chan struct{} // see Lost

	mu      sync.Mutex
	only    string            // with one: the path of the first database
	network *skiff.Network    // while databases are open
	open    map[string]string // paths of open databases, by group
}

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
	// The rest is checked before the first database is opened, but for the port.
	o.Listen, o.TLS, o.Transport, o.MaxClients, o.ClientMemory = nil, nil, nil, 0, 0
	_, err = skiff.New(address.WithGroup(addr, "check"), o)
	return r, err
}

// staysLocal reports whether a database stays on this machine.
func (r *replica) staysLocal(path string) bool {
	path, err := filepath.Abs(path)
	if err != nil {
		return false // open returns the error
	}
	for _, l := range r.local {
		if within(l, path) {
			return true
		}
	}
	return false
}

// within reports whether a path is a directory or below it.
func within(dir, path string) bool {
	rest, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rest)
}

// openFile opens the database at a path in the cluster.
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
		return nil, fmt.Errorf("open %s: a cluster has its keys in the order of their bytes, and not in that of comparer %s", path, o.GetComparer().Name())
	}
	if dir, err := filepath.Abs(r.options.Dir); err != nil || r.options.Dir != "" && (within(dir, path) || within(path, dir)) {
		return nil, fmt.Errorf("open %s: %s has the cluster's data, so neither of the two can be within the other", path, r.options.Dir)
	}
	db, err := m.start(o)
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", path, err)
	}
	return &DB{db}, nil
}

// register notes that a database is opened, and returns the port.
func (r *replica) register(group, path string) (*skiff.Network, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.checkOnly(path); err != nil {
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

// unregister notes that a database is closed. The last one closes the port.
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

// member is this machine's member of a group, with the database at a path.
type member struct {
	*skiff.DB
	replica     *replica
	path, group string
	node        *skiff.Node
}

func (m *member) snapshot() (snapshot, error)       { return m.GetSnapshot() }
func (m *member) transaction() (transaction, error) { return m.OpenTransaction() }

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
		options.Expect = len(initial)
	}
	if m.node, err = skiff.New(network.Address(m.group), options); err != nil {
		return nil, err
	}
	ctx := context.Background() // OpenFile has none; the node logs what it waits for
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

// Close implements opened.
func (m *member) Close() error {
	if err := m.DB.Close(); err != nil {
		return err
	}
	return m.stop()
}

// stopTimeout is how long Close waits for a disk that hangs.
const stopTimeout = 10 * time.Second

func (m *member) stop() error {
	var err error
	if m.node != nil {
		ctx, cancel := context.WithTimeout(context.Background(), stopTimeout)
		defer cancel()
		err = m.node.Stop(ctx)
	}
	return errors.Join(err, m.replica.unregister(m.group))
}
