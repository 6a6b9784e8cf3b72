// Package statemachine applies Raft log entries to the state store. It is deterministic: the effect
// of an entry depends only on the entry and the state, never on a clock, the network or randomness.
// So all replicas that apply the same log have the same state. A test can drive it directly: open
// an in-memory store, call [Machine.Apply], and inspect the results and the store.
//
// Replicas can run different versions of Skiff. So the effect of an entry must stay as it is in
// released versions, even where that was a mistake, unless a new feature level changes it. See
// [command.SupportedLevels].
//
// Invariants:
//   - How the log is split into batches affects neither the results nor the state.
//   - The data, the sessions, the membership and the applied index change in one atomic write, so
//     after a crash the store is consistent at some log index. After a restart the log may be
//     replayed from any earlier index; entries that were already applied are ignored.
//   - A write in a session is applied at most once (Ongaro's thesis, section 6.3).
//   - If the machine cannot apply an entry or write to the store, it fails permanently. Skipping an
//     entry that other replicas have applied would make the replicas diverge.
package statemachine

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/statemachine/conflict"
	"github.com/skiffdb/skiff/internal/storage"
)

// MaxBatch is the target size of one atomic write to the store, in bytes. The last entry of a batch
// may exceed it.
const MaxBatch = 4 << 20

// Entry is a committed log entry.
type Entry struct {
	Index, Term uint64
	Kind        EntryKind
	Data        []byte
	Stamp       []byte // the encoded [command.Stamp] with caller and time; may be nil
}

// EntryKind is the kind of an entry's data.
type EntryKind uint8

const (
	// Command marks an entry whose data is a command, see package command.
	Command EntryKind = iota
	// Membership marks an entry whose data is a new Raft configuration, see [Config.DecodeMembers].
	Membership
)

// Config configures a [Machine]. Callbacks run synchronously on the goroutine that applies entries.
// OnFailure and OnDamage can also run on other goroutines.
type Config struct {
	// DecodeMembers decodes the data of a Membership entry.
	DecodeMembers func(data []byte) ([]Member, error)
	// Levels are the feature levels that this program supports; nil means
	// [command.SupportedLevels].
	Levels command.Levels
	// OnLevel is called when the feature level has risen. It may be nil.
	OnLevel func(level uint64)
	// OnClusterID is called when an entry has set the cluster's id, and by Replace. The machine
	// fails if it returns an error. It may be nil.
	OnClusterID func(id []byte) error
	// OnMembership is called after entries have changed the membership or an admission, and after
	// Replace. changes may be empty. It may be nil.
	OnMembership func(changes []MemberChange)
	// OnFailure is called once, with the error that has stopped the machine. It may be nil.
	OnFailure func(error)
	// OnDamage is called with the store's name each time a read or write detects corruption in the
	// current store, on any goroutine. It may be nil.
	OnDamage func(state string, err error)
}

// Machine is the replicated state machine. Apply and Replace must be called by one goroutine
// at a time; all other methods are safe for concurrent use.
type Machine struct {
	config      Config
	applied     appliedIndex
	trail       *storage.Trail // recent points of the history, to detect divergence
	views       viewRequests   // pending calls of ViewAt
	membership  membership
	times       timeTable // when versions were written
	store       atomic.Pointer[storage.Store]
	permissions permissions
	level       atomic.Uint64
	prevConfig  atomic.Pointer[storage.PrevValueConfig] // the keys whose previous values are retained
	lastSkipped atomic.Uint64                           // no entry after this index has skipped writes
	sessions    *command.Sessions

	// Used only by Apply and Replace.
	recent        *conflict.Record // recently written keys, for range conditions
	history       storage.History  // running hash of the applied entries
	skipped       *skippedWrites   // which entries have writes without effect, for watches
	previous      *previousValues  // overwritten values, for watches
	owners        *owners          // key prefixes that only their owner may write
	indexes       indexSet         // the secondary indexes of tables
	versions      *versionCache
	reusableBatch *batch // nil before the first batch

	failOnce sync.Once
	failed   atomic.Pointer[error]
}

// New returns a machine that continues from the state in store. The caller closes the store.
func New(store *storage.Store, c Config) (*Machine, error) {
	if c.Levels == nil {
		c.Levels = command.SupportedLevels
	}
	m := &Machine{config: c, trail: storage.NewTrail(), sessions: command.NewSessions(nil)}
	if err := m.load(store); err != nil {
		return nil, err
	}
	m.membership.takeChanges() // do not report the existing members as joined
	return m, nil
}

// Replace switches the machine to another store, for example after a snapshot transfer. It also
// passes the store's cluster id to OnClusterID, since the entry that set the id may have been
// compacted from every log. The caller closes the old store. After an error the machine keeps using
// the old store.
func (m *Machine) Replace(store *storage.Store) error {
	id, err := store.ClusterID()
	if err == nil && id != nil {
		err = m.reportClusterID(id)
	}
	if err != nil {
		return err
	}

	oldLevel := m.Level()
	if err := m.load(store); err != nil {
		return err
	}

	m.levelChanged(oldLevel)
	m.membershipChanged()
	return nil
}

// load reads the machine's in-memory state from a store, and makes that store the current store.
// After an error the old store stays current.
func (m *Machine) load(store *storage.Store) error {
	level, err := LevelOf(store, m.config.Levels)
	if err != nil {
		return err
	}

	sessions, err := loadSessions(store)
	if err != nil {
		return fmt.Errorf("read sessions: %w", err)
	}
	recent, err := conflict.Load(store)
	if err != nil {
		return fmt.Errorf("read recent writes: %w", err)
	}
	history, err := store.History()
	if err != nil {
		return fmt.Errorf("read applied index: %w", err)
	}
	timeRows, err := store.VersionTimes()
	if err != nil {
		return fmt.Errorf("read times: %w", err)
	}

	previous, err := m.loadPrevious(store)
	if err != nil {
		return fmt.Errorf("read previous values: %w", err)
	}
	skipped, err := loadSkippedWrites(store, history.Applied.Index, &m.lastSkipped)
	if err != nil {
		return fmt.Errorf("read records of skipped writes: %w", err)
	}

	owners, err := loadOwners(store)
	if err != nil {
		return fmt.Errorf("read owners: %w", err)
	}
	indexes, err := loadIndexes(store)
	if err != nil {
		return fmt.Errorf("read indexes: %w", err)
	}

	accessTable, err := loadPermissions(store)
	if err != nil {
		return fmt.Errorf("read permissions: %w", err)
	}
	if err := m.membership.load(store, m.config.DecodeMembers); err != nil {
		return fmt.Errorf("read membership: %w", err)
	}

	m.sessions.Replace(sessions)
	m.recent = recent
	m.history = history
	m.skipped = skipped
	m.previous = previous
	m.owners = owners
	m.indexes = indexes
	m.versions = newVersionCache(versionsLimit)
	m.prevConfig.Store(previous.saved)
	m.times.replace(history.Time, timeRows)
	m.trail.Reset(history.Applied)

	// Switch the store as part of the change of permissions, so that no read sees the new store
	// with only the old permissions. It cannot fail.
	_ = m.permissions.change(accessTable, func() error { m.store.Store(store); return nil })

	store.OnFailure(func(err error) { m.writeFailed(store, err) })
	store.OnDamage(func(err error) {
		if m.config.OnDamage != nil && m.store.Load() == store {
			m.config.OnDamage(store.Name(), err)
		}
	})

	m.level.Store(level)
	m.applied.advance(history.Applied.Index)
	return nil
}

// loadSessions reads all sessions from a store, keyed by their ids.
func loadSessions(store *storage.Store) (map[uint64]*command.Session, error) {
	sessions := map[uint64]*command.Session{}
	err := store.Sessions(func(id uint64, data []byte) error {
		s, err := command.DecodeSession(data)
		sessions[id] = s
		return err
	})
	return sessions, err
}

// Apply applies entries in log order, and returns a result for each. An entry that was already
// applied yields a zero result. Many entries are combined into one atomic write, together with the
// applied index. After an error the machine has failed, and every later call returns the same
// error.
func (m *Machine) Apply(entries []Entry) ([]command.Result, error) {
	results := make([]command.Result, len(entries))
	if m.Failure() == nil {
		if err := m.apply(entries, results); err != nil {
			m.Fail(err)
		}
	}
	if err := m.Failure(); err != nil {
		return nil, err
	}
	return results, nil
}

// apply applies entries, and fills in results. It writes a batch to the store when the batch
// reaches MaxBatch, when a caller of ViewAt waits for a snapshot at that log index, and after the
// last entry.
func (m *Machine) apply(entries []Entry, results []command.Result) (err error) {
	b := m.newBatch()
	for i, e := range entries {
		if m.views.due(e.Index) { // a ViewAt request needs the state before this entry
			if err := b.commit(e.Index); err != nil {
				return fmt.Errorf("write state: %w", err)
			}
			b = m.newBatch()
		}

		if results[i], err = b.applyEntry(e); err != nil {
			return fmt.Errorf("apply log entry %d of term %d: %w", e.Index, e.Term, err)
		}

		if b.changes.Size() < MaxBatch && i < len(entries)-1 {
			continue
		}
		if err := b.commit(e.Index + 1); err != nil {
			return fmt.Errorf("write state: %w", err)
		}
		b = m.newBatch()
	}
	return nil
}

// Fail stops the machine permanently. Only the first error counts.
func (m *Machine) Fail(err error) {
	m.failOnce.Do(func() {
		m.failed.Store(&err)
		if m.config.OnFailure != nil {
			m.config.OnFailure(err)
		}
	})
}

// Failure returns the error that has stopped the machine, or nil.
func (m *Machine) Failure() error {
	if err := m.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (m *Machine) reportClusterID(id []byte) error {
	if m.config.OnClusterID == nil {
		return nil
	}
	return m.config.OnClusterID(id)
}

// writeFailed stops the machine if its current store cannot be written. The error can come from
// goleveldb's background work, which would otherwise retry forever while Apply waits for it.
func (m *Machine) writeFailed(store *storage.Store, err error) {
	if m.store.Load() == store {
		m.Fail(fmt.Errorf("write state: %w", err))
	}
}

// Store returns the current state store. It can be replaced and closed at any time; [Machine.Read]
// handles that.
func (m *Machine) Store() *storage.Store { return m.store.Load() }

// Read calls fn with the current store. It retries if fn fails because the store was replaced and
// closed.
func (m *Machine) Read(fn func(*storage.Store) error) error {
	for {
		store := m.store.Load()
		if err := fn(store); !m.isReplaced(store, err) {
			return err
		}
	}
}

// Get reads one key, and retries like Read.
func (m *Machine) Get(key []byte, ro *opt.ReadOptions) (value []byte, version uint64, err error) {
	for {
		store := m.store.Load()
		if value, version, err = store.Get(key, ro); !m.isReplaced(store, err) {
			return value, version, err
		}
	}
}

// isReplaced reports whether err means that store was closed because it was replaced.
func (m *Machine) isReplaced(store *storage.Store, err error) bool {
	return err != nil && errors.Is(err, leveldb.ErrClosed) && m.store.Load() != store
}
