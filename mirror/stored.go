package mirror

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/jobs"
	"github.com/skiffdb/skiff/internal/addon/sources"
	"github.com/skiffdb/skiff/internal/base/sliceutil"
	"github.com/skiffdb/skiff/internal/kv/reopen"
)

// Stored is the configuration of a mirror that is stored in its target cluster. The target's leader
// runs the mirror; see [ServeStored].
type Stored struct {
	Name  string
	Nodes []string // addresses of source nodes, or discovery sources; see package discover

	// As in [Options].
	Prefix, Into []byte
	Exclude      [][]byte
	Rate         int64

	// As in [Options], but for the first run only, so that a source which later loses its data
	// cannot wipe the copy. [Promote] resets them too.
	Compare      bool
	OnDifference Choice

	Paused bool
	Added  time.Time // set by Add

	// TLS names the certificate files for connections to the source. Set it if the source does not
	// accept the nodes' own certificates. The files must exist on every node that may run the
	// mirror. All nodes then have the same role in the source.
	TLS *skiff.TLS `json:",omitempty"`
}

func (s *Stored) options() Options {
	return Options{
		Prefix:       s.Prefix,
		Into:         s.Into,
		Exclude:      s.Exclude,
		Rate:         s.Rate,
		Compare:      s.Compare,
		OnDifference: s.OnDifference,
		storedName:   s.Name,
	}
}

// Keys in controlExtension: the configuration of a stored mirror, and its last error.
func storedKey(name string) []byte  { return []byte("mirror/" + name) }
func failureKey(name string) []byte { return []byte("failure/" + name) }

// failure is the last error of a stored mirror.
type failure struct {
	At    time.Time
	Error string
}

// storedMirror is a stored mirror with its last error.
type storedMirror struct {
	Stored
	failure failure
}

// controlReader is a [skiff.DB] or a [skiff.Snapshot] for controlExtension.
type controlReader interface {
	GetVersioned(ctx context.Context, key []byte) (value []byte, version uint64, err error)
	NewIterator(keys *util.Range, o *opt.ReadOptions) iterator.Iterator
}

// storedMirrors implements Target.
func (c cluster) storedMirrors(ctx context.Context) ([]storedMirror, error) {
	control := c.db.Extension(controlExtension).WithContext(ctx)
	return reopen.Value(func() ([]storedMirror, error) { return readStoredMirrors(ctx, control) })
}

// readStoredMirrors returns the configurations that [Add] has stored, each with its last error.
func readStoredMirrors(ctx context.Context, control controlReader) ([]storedMirror, error) {
	all, err := listStored(control)
	mirrors := make([]storedMirror, len(all))
	for i, m := range all {
		mirrors[i].Stored = m
		encoded, _, err := control.GetVersioned(ctx, failureKey(m.Name))
		if err == nil {
			err = json.Unmarshal(encoded, &mirrors[i].failure)
		}
		if err != nil && !errors.Is(err, leveldb.ErrNotFound) {
			return nil, err
		}
	}
	return mirrors, err
}

// Add stores a mirror in its target, db. It replaces any stored mirror with the same name.
func Add(ctx context.Context, db *skiff.DB, s Stored) error { return wrap("add", add(ctx, db, s)) }

func add(ctx context.Context, db *skiff.DB, s Stored) error {
	if s.Name == "" || len(s.Nodes) == 0 {
		return errors.New("a mirror needs a name, and the address of a node of its source")
	}

	if s.Into == nil {
		s.Into = append([]byte{}, s.Prefix...)
	}
	if _, err := newKeyMapping(s.options()); err != nil {
		return err
	}

	all, err := List(ctx, db.WithConsistency(skiff.LinearizableReads)) // a stale list could lack an overlap
	if err != nil {
		return err
	}
	for _, other := range all {
		if other.Name != s.Name && overlap(other.Into, s.Into) {
			return fmt.Errorf("%w: mirror %s writes to %q", ErrOverlap, other.Name, other.Into)
		}
	}

	s.Added = time.Now().UTC()
	encoded, err := json.Marshal(&s)
	if err != nil {
		return err
	}

	b := new(leveldb.Batch)
	b.Put(storedKey(s.Name), encoded)
	b.Delete(failureKey(s.Name))
	_, err = db.WithoutTTL().Extension(controlExtension).WriteIf(ctx, b)
	return err
}

// Remove removes a stored mirror. The copy remains, and is read-only until [Promote].
func Remove(ctx context.Context, db *skiff.DB, name string) error {
	b := new(leveldb.Batch)
	b.Delete(storedKey(name))
	b.Delete(failureKey(name))

	_, err := db.WithoutTTL().Extension(controlExtension).WriteIf(ctx, b, skiff.IfPresent(storedKey(name)))
	if errors.Is(err, skiff.ErrConflict) {
		err = fmt.Errorf("%w: %s", ErrNoMirror, name)
	}
	return wrap("remove", err)
}

// List returns the stored mirrors of a target, sorted by name. Use [Statuses] for their state.
func List(ctx context.Context, db *skiff.DB) (all []Stored, err error) {
	control := db.Extension(controlExtension).WithContext(ctx)
	return reopen.Value(func() ([]Stored, error) { return listStored(control) })
}

func listStored(control controlReader) (all []Stored, err error) {
	it := control.NewIterator(util.BytesPrefix(storedKey("")), nil)
	defer it.Release()
	for it.Next() {
		var s Stored
		if err := json.Unmarshal(it.Value(), &s); err != nil {
			return nil, wrap("list", fmt.Errorf("%s: %w", it.Key(), err))
		}
		all = append(all, s)
	}
	return all, wrap("list", it.Error())
}

// Dial connects to the source of a stored mirror.
type Dial func(ctx context.Context, nodes []string) (*skiff.DB, error)

// DialSource connects to the source of a stored mirror, with its [Stored.TLS] if there is one.
type DialSource func(ctx context.Context, m Stored) (*skiff.DB, error)

// Serve is [ServeStored] for sources that all accept the same certificate.
func Serve(ctx context.Context, node *skiff.Node, dial Dial, logger *slog.Logger) error {
	return ServeStored(ctx, node, func(ctx context.Context, m Stored) (*skiff.DB, error) {
		return dial(ctx, m.Nodes)
	}, logger)
}

// ServeStored runs the mirrors stored in the node's cluster whenever the node is the leader, until
// ctx is done. Call it on every node. Changes to stored mirrors take effect within about two
// seconds. It logs when a mirror starts and why it stops. A nil logger means [slog.Default], for
// warnings and errors only.
//
// Each admin of the cluster can store a mirror, and so chooses the addresses that dial gets and the
// files that this process reads. Do not call ServeStored for a tenant's group: the node's own
// credentials open all other groups.
func ServeStored(ctx context.Context, node *skiff.Node, dial DialSource, logger *slog.Logger) error {
	s := storedRunner{cluster: cluster{node.DB()}, dial: dial}
	runner := jobs.Runner[Stored]{
		Kind:   "mirror",
		Logger: logger,
		Leads:  func() bool { return node.State() == skiff.StateLeader },
		List:   s.list,
		Run:    s.run,
		Failed: s.saveFailure,
	}
	return runner.Serve(ctx)
}

// storedRunner provides the callbacks with which a jobs.Runner runs the stored mirrors of db.
type storedRunner struct {
	cluster
	dial DialSource
}

// list returns the mirrors that should run.
func (s *storedRunner) list(ctx context.Context) (map[string]Stored, error) {
	all, err := List(ctx, s.db)
	active := map[string]Stored{}
	for _, m := range all {
		if !m.Paused {
			active[m.Name] = m
		}
	}
	return active, err
}

// run connects to the source and runs a stored mirror. A first run with Compare or OnDifference
// stops once it has caught up, so that these options can be cleared.
func (s *storedRunner) run(ctx context.Context, m Stored) error {
	dial := func(ctx context.Context, nodes []string) (*skiff.DB, error) { return s.connect(ctx, m, nodes) }
	onFailure := func(err error) { s.saveFailure(ctx, m, fmt.Errorf("connect to the source: %w", err)) }
	source, err := sources.Connect(ctx, m.Nodes, dial, onFailure)
	if err != nil {
		return fmt.Errorf("connect to the source: %w", err)
	}
	defer func() { _ = source.Close() }() // a close error does not affect the result

	o := m.options()
	o.Once = o.Compare || o.OnDifference != Stop
	replicate := func(ctx context.Context) error { return Run(ctx, source.DB, Cluster(s.db), o) }
	if err := source.UntilMoved(ctx, replicate); err != nil {
		return err
	}
	return s.clearFirstRunOptions(ctx, m)
}

// connect dials a mirror's source at the addresses nodes, and checks that it has a quorum.
func (s *storedRunner) connect(ctx context.Context, m Stored, nodes []string) (*skiff.DB, error) {
	// The program's dial function may modify its argument. m shares its slices with the job
	// runner's copy, which would then differ from the stored mirror, and cause a restart.
	m.Nodes = nodes
	m.Prefix, m.Into, m.Exclude = bytes.Clone(m.Prefix), bytes.Clone(m.Into), sliceutil.DeepClone(m.Exclude)
	if m.TLS != nil {
		m.TLS = new(*m.TLS)
	}

	source, err := s.dial(ctx, m)
	if err != nil {
		return nil, err
	}

	snapshot, err := source.WithContext(ctx).GetSnapshot()
	if err != nil {
		return nil, errors.Join(err, source.Close())
	}
	snapshot.Release()
	return source, nil
}

// clearFirstRunOptions resets Compare and OnDifference in the stored mirror after its first run.
// This change of the configuration starts the next run.
func (c cluster) clearFirstRunOptions(ctx context.Context, m Stored) error {
	key := storedKey(m.Name)
	encoded, version, err := c.db.Extension(controlExtension).GetVersioned(ctx, key)
	if err != nil {
		return err
	}
	var current Stored
	if err := json.Unmarshal(encoded, &current); err != nil {
		return err
	}
	if !current.Added.Equal(m.Added) {
		return nil // the mirror was replaced during the run
	}

	current.Compare = false
	current.OnDifference = Stop
	if encoded, err = json.Marshal(&current); err != nil {
		return err
	}
	if _, err = c.db.Extension(controlExtension).CompareAndSwap(
		ctx, key, version, encoded,
	); errors.Is(err, skiff.ErrConflict) {
		return nil
	}
	return err
}

// saveFailure stores the last error of a stored mirror, on a best-effort basis.
func (s *storedRunner) saveFailure(ctx context.Context, m Stored, cause error) {
	ctx, cancel := context.WithTimeout(ctx, heartbeatTimeout/3)
	defer cancel()

	f := failure{At: time.Now(), Error: cause.Error()}
	if errors.Is(cause, ErrTakenOver) { // not a failure: the mirror is being run manually
		f.Error = ""
	}
	encoded, err := json.Marshal(&f)
	if err != nil {
		return
	}

	b := new(leveldb.Batch)
	b.Put(failureKey(m.Name), encoded)
	// the next failure tries again
	_, _ = s.db.Extension(controlExtension).WriteIf(ctx, b, skiff.IfPresent(storedKey(m.Name)))
}
