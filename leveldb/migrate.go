package leveldb

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/base/shell"
	"github.com/skiffdb/skiff/internal/rpc/address"
)

// This file migrates an existing goleveldb into a new group. Each initial member reports whether it
// has data at the path, and OpenFile blocks on all machines until all have reported. If exactly one
// machine has data, it imports the data while the others wait. The progress is stored in an
// extension of the group, so an interrupted import resumes. The local directory is left untouched
// until the import is complete.

// extension is the name of the key space (see [skiff.DB.Extension]) that holds the state of the
// migration, apart from the program's keys.
const extension = "leveldb"

const (
	machinePrefix = "machine/" // followed by a machine's address; the value is a machineReport
	originKey     = "origin"   // the value is an origin
)

// machineReport states a machine's database path, and whether a goleveldb with data is there.
type machineReport struct {
	Path string `json:"path"`
	Data bool   `json:"data"`
}

// origin records where a group's data came from, and the progress of the import. It is written once
// all initial members have reported.
type origin struct {
	Machine string `json:"machine,omitempty"` // "" if no machine had data
	Path    string `json:"path,omitempty"`
	Files   string `json:"files,omitempty"`   // fingerprint of the imported files; see importleveldb.Inspect
	Attempt string `json:"attempt,omitempty"` // random ID of the import; changes when Files does
	Cleared bool   `json:"cleared,omitempty"` // keys of earlier attempts have been deleted
	Done    bool   `json:"done,omitempty"`    // the import is complete
}

// migrationState is the content of the extension, read from one snapshot.
type migrationState struct {
	machines      map[string]machineReport
	origin        *origin
	encodedOrigin []byte // the encoded origin; nil if it does not exist
	hasUserKeys   bool   // the group contains user keys
}

// step is a machine's next action in the migration.
type step int

const (
	stepWait     step = iota // wait for other machines
	stepCreate               // start with the group's current content, without an import
	stepImport               // import this machine's data
	stepUse                  // the migration is done
	stepConflict             // data exists in more than one location
)

// nextStep returns the next migration step for the machine self. initial lists the machines that
// must report whether they have data. Once an origin is stored, it has decided which machine
// imports its data.
func (state *migrationState) nextStep(self string, initial []string) step {
	if o := state.origin; o != nil {
		switch {
		case o.Done:
			return stepUse
		case o.Machine == self:
			return stepImport
		}
		return stepWait
	}

	sources := state.withData()
	if len(state.unreported(initial)) > 0 && (!state.hasUserKeys || len(sources) > 0) {
		return stepWait // plain Skiff nodes never report, but then the group already has keys
	}

	switch {
	case len(sources) == 0:
		return stepCreate
	case len(sources) > 1 || state.hasUserKeys:
		return stepConflict
	case sources[0] == self:
		return stepImport
	}
	return stepWait
}

// unreported returns the initial members that have not yet reported whether they have a local
// database.
func (state *migrationState) unreported(initial []string) []string {
	return slices.DeleteFunc(slices.Clone(initial), func(machine string) bool {
		_, reported := state.machines[machine]
		return reported
	})
}

// withData returns the machines that have data, sorted.
func (state *migrationState) withData() (sources []string) {
	for _, machine := range slices.Sorted(maps.Keys(state.machines)) {
		if state.machines[machine].Data {
			sources = append(sources, machine)
		}
	}
	return sources
}

// members returns the machine addresses of the group's current members, as known to this node.
func (m *member) members() (machines []string) {
	for _, p := range m.node.Stats().Peers {
		machine, _ := address.SplitGroup(p.Address)
		machines = append(machines, machine)
	}
	return machines
}

// metadata returns a handle on the key space that holds the state of the migration.
func (m *member) metadata() *skiff.DB { return m.Extension(extension) }

// ensureMigrated returns when the migration is complete, and a marker is at the path. For
// WaitActive, it creates the marker only after an import from that path. If the marker already
// exists, it only checks that it belongs to this cluster. fs.ErrExist and fs.ErrNotExist mean that
// the database is not as mode expects.
func (m *member) ensureMigrated(ctx context.Context, mode openMode) error {
	hasMarker, err := m.inspectPath(ctx)
	if err != nil {
		return err
	}

	if exists := hasMarker || m.localDB.Keys; exists && mode.mustNotExist {
		return fs.ErrExist
	}
	if hasMarker {
		return nil // an earlier start has completed the migration
	}

	if err := checkReplaceable(m.path); err != nil {
		return err
	}
	if err := m.migrate(ctx, m.localDB, mode.mustExist); err != nil {
		return err
	}
	if err := m.ensureReported(); err != nil {
		return err
	}

	if mode.waitOnly && m.pathWasMissing {
		return nil // a marker would tell the program that its database exists
	}
	return m.ensureMarker(ctx)
}

// inspectPath finds out what is at the path, and sets m.clusterID. Without a marker, it also sets
// m.localDB and m.pathWasMissing. It fails if the marker is another cluster's, or if the database
// has another path on this machine.
func (m *member) inspectPath(ctx context.Context) (hasMarker bool, err error) {
	report, err := m.loadReport() // a linearizable read, after which the node knows the cluster's ID
	if err != nil {
		return false, err
	}
	m.clusterID = m.node.Stats().ClusterID

	existing, err := readMarker(m.path)
	if err != nil {
		return false, err
	}
	if existing != nil {
		if existing.ClusterID != m.clusterID {
			return true, m.otherClusterError(existing, m.clusterID)
		}
		return true, nil
	}

	if err := m.checkOnlyPath(report, m.clusterID); err != nil {
		return false, err
	}
	m.localDB, err = inspect(ctx, m.path)
	m.pathWasMissing = !m.localDB.Keys
	return false, err
}

// ensureReported records this machine's path for checkOnlyPath. migrate does not do that for a
// machine that has joined after the migration.
func (m *member) ensureReported() error {
	report, err := m.loadReport()
	if err != nil || report.Path == m.path {
		return err
	}
	return m.storeReport(m.localDB)
}

// ensureMarker puts a marker at the path, unless one exists. The migration must be complete.
func (m *member) ensureMarker(ctx context.Context) error {
	// The local data must be unchanged, or the marker would hide writes that were not imported.
	current, err := inspect(ctx, m.path)
	if err != nil {
		return err
	}
	if current != m.localDB && (current.Keys || m.localDB.Keys) {
		return fmt.Errorf("a program has written to %s since this one has started: stop it, and start this one again",
			m.path)
	}

	newMarker := marker{Group: m.group, Address: m.node.Address(), ClusterID: m.clusterID}
	if err := putMarker(m.path, newMarker); err != nil {
		return err
	}
	m.localDB = importleveldb.Inspection{}
	return nil
}

// checkOnlyPath returns an error if this machine already uses another path for the same group.
// Otherwise two paths would share one database, even if they are never open at the same time.
func (m *member) checkOnlyPath(report machineReport, cluster string) error {
	if report.Path == "" || report.Path == m.path {
		return nil
	}

	isDB, _ := hasDatabase(report.Path) // an error means that the path now holds other files
	if found, _ := readMarker(report.Path); isDB || found != nil && found.ClusterID == cluster {
		return fmt.Errorf("group %s has the database at %s: the last parts of all replicated paths must differ; "+
			"to relocate the database, move %s to this path", m.group, report.Path, report.Path)
	}
	return nil
}

// otherClusterError returns the error for a marker that belongs to another cluster.
func (m *member) otherClusterError(existing *marker, cluster string) error {
	before := ""
	if existing.Before != "" {
		before = "; the data from before the cluster is in " + existing.Before
	}
	return fmt.Errorf("the marker %s belongs to cluster %s, but this node is in cluster %s%s. "+
		"If the cluster was relocated, recovered or restored, delete the marker with 'rm -r' and start again. "+
		"If the path was renamed, undo that. "+
		"Otherwise the cluster's data in %s is missing: put it back",
		m.path, existing.ClusterID, cluster, before, m.replica.options.Dir)
}

// inspect examines the goleveldb in dir, if there is one, without modifying it.
func inspect(ctx context.Context, dir string) (found importleveldb.Inspection, err error) {
	isDB, err := hasDatabase(dir)
	if isDB {
		found, err = importleveldb.Inspect(ctx, dir)
	}
	if errors.Is(err, fs.ErrPermission) {
		err = fmt.Errorf("%w; run this program as the user who owns %s", err, dir)
	}
	return found, err
}

// conflictGracePeriod is how long data may be reported in several locations before the migration
// fails. A machine that was restarted without its data needs some time to update its report.
const conflictGracePeriod = 3 * time.Second

// migrate runs the migration steps until the group has its data. It reads the migration state again
// after each change of it. localDB describes the goleveldb at this machine's path. With mustExist,
// it fails instead of creating an empty database.
func (m *member) migrate(ctx context.Context, localDB importleveldb.Inspection, mustExist bool) error {
	initial := m.members()
	logWait := m.waitLogger()
	reported := false
	var conflictErr error // while several machines have data
	var conflictSince time.Time

	for commit, err := range m.metadata().Watch(ctx, nil, skiff.WithResync(), skiff.ProgressEvery(time.Second)) {
		if err != nil {
			return err
		}

		// Only a change of the state can resolve a conflict, and a progress notification has none.
		conflictPersists := conflictErr != nil && len(commit.Changes) == 0
		if conflictPersists && time.Since(conflictSince) > conflictGracePeriod {
			return conflictErr
		}
		if conflictPersists {
			continue
		}

		state, err := m.readMigrationState()
		if err != nil {
			return err
		}

		// Report this machine's data once, unless the source of the data (origin) is already
		// decided.
		if !reported && state.origin == nil {
			reported = true
			if err := m.storeReport(localDB); err != nil {
				return err
			}
			continue // the watch delivers this write
		}

		conflictErr = nil
		switch state.nextStep(m.replica.address, initial) {
		case stepUse:
			return m.checkLocalData(localDB, state.origin)

		case stepConflict:
			conflictErr, conflictSince = state.conflictError(), time.Now()

		case stepWait:
			initial = m.members()
			if state.origin != nil || len(state.unreported(initial)) > 0 {
				logWait(state.waitingFor(initial))
			}

		case stepImport:
			// After ErrConflict, another machine was faster, and the watch delivers its write.
			if err := m.importData(ctx, state, localDB); !errors.Is(err, skiff.ErrConflict) {
				return err
			}

		case stepCreate:
			if mustExist && !state.hasUserKeys {
				return fs.ErrNotExist
			}
			// The watch delivers this write, or that of a faster machine.
			if err := m.setOrigin(ctx, state, origin{Done: true}); err != nil && !errors.Is(err, skiff.ErrConflict) {
				return err
			}
		}
	}
	return ctx.Err()
}

// waitLogger returns a function that logs why the database is not open yet, whenever the reason
// changes.
func (m *member) waitLogger() func(reason string) {
	last := ""
	return func(reason string) {
		if reason != last {
			last = reason
			m.log().Warn("the database is not open yet", "reason", reason)
		}
	}
}

func (m *member) log() *slog.Logger { return m.replica.logger.With("path", m.path, "group", m.group) }

// waitingFor says, for the log, which machines the migration is waiting for.
func (state *migrationState) waitingFor(initial []string) string {
	if state.origin != nil {
		return address.Short(state.origin.Machine) + " is copying its data into the cluster"
	}

	missing := state.unreported(initial)
	for i := range missing {
		missing[i] = address.Short(missing[i])
	}
	return "these machines have not reported whether they have data: " + strings.Join(missing, ", ")
}

// readMigrationState returns the current migration state.
func (m *member) readMigrationState() (*migrationState, error) {
	s, err := m.GetSnapshot()
	if err != nil {
		return nil, err
	}
	defer s.Release()

	state := &migrationState{machines: map[string]machineReport{}}
	userKeys := s.NewIterator(nil, nil)
	state.hasUserKeys = userKeys.First()
	userKeys.Release()

	it := s.Extension(extension).NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		if name, ok := strings.CutPrefix(string(it.Key()), machinePrefix); ok {
			var report machineReport
			err = errors.Join(err, json.Unmarshal(it.Value(), &report))
			state.machines[name] = report
		} else if string(it.Key()) == originKey {
			state.encodedOrigin = slices.Clone(it.Value())
			err = errors.Join(err, json.Unmarshal(it.Value(), &state.origin))
		}
	}
	return state, errors.Join(err, userKeys.Error(), it.Error())
}

// loadReport returns this machine's stored report (its database path, and whether data is there),
// or the zero value.
func (m *member) loadReport() (report machineReport, err error) {
	text, err := m.metadata().Get([]byte(machinePrefix+m.replica.address), nil)
	if errors.Is(err, ErrNotFound) {
		return report, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &report)
	}
	return report, err
}

// storeReport stores this machine's report.
func (m *member) storeReport(localDB importleveldb.Inspection) error {
	text, err := json.Marshal(machineReport{m.path, localDB.Keys})
	if err != nil {
		return err
	}
	return m.metadata().Put([]byte(machinePrefix+m.replica.address), text, nil)
}

// setOrigin stores the origin, which records whose data the group imports, and how far the import
// has come. It also updates state. It fails with ErrConflict if another machine has changed the
// origin since state was read.
func (m *member) setOrigin(ctx context.Context, state *migrationState, o origin) error {
	text, err := json.Marshal(o)
	if err != nil {
		return err
	}

	var b Batch
	b.Put([]byte(originKey), text)
	unchanged := skiff.IfAbsent([]byte(originKey))
	if state.encodedOrigin != nil {
		unchanged = skiff.IfValue([]byte(originKey), state.encodedOrigin)
	}

	if _, err = m.metadata().WriteIf(ctx, &b, unchanged); err == nil {
		state.origin = &o
		state.encodedOrigin = text
	}
	return err
}

// importData imports this machine's data into the cluster, or resumes an interrupted import.
func (m *member) importData(ctx context.Context, state *migrationState, localDB importleveldb.Inspection) error {
	if !localDB.Keys { // the local database is missing or empty
		return fmt.Errorf("the import from %s is incomplete, and the data there is now missing; "+
			"put it back, or move %s away on all machines to start with an empty database",
			state.origin.Path, m.replica.options.Dir)
	}

	// The origin records the progress of the import. Start a new attempt if there is no origin, or
	// if the fingerprint of the local files has changed.
	o := state.origin
	if o == nil || o.Files != localDB.Files {
		o = &origin{Machine: m.replica.address, Path: m.path, Files: localDB.Files, Attempt: rand.Text()}
		if err := m.setOrigin(ctx, state, *o); err != nil {
			return err
		}
	}

	// Delete the keys of an earlier attempt, whose files were different.
	if !o.Cleared {
		if _, err := m.DeleteRange(ctx, nil); err != nil {
			return err
		}
		o.Cleared = true
		if err := m.setOrigin(ctx, state, *o); err != nil {
			return err
		}
	}

	log := m.log()
	log.Info("copying the database into the cluster")
	lastLogged := time.Now()
	_, err := importleveldb.Load(ctx, m.DB, m.path, importleveldb.Options{
		Name: o.Attempt,
		Progress: func(p importleveldb.Progress) {
			if time.Since(lastLogged) > 10*time.Second {
				lastLogged = time.Now()
				log.Info("copying the database into the cluster",
					"keys", p.Keys, "bytes", p.Bytes, "total_bytes", p.Total)
			}
		},
	})
	if err != nil {
		return err
	}

	o.Done = true
	if err := m.setOrigin(ctx, state, *o); err != nil {
		return err
	}
	log.Info("the database is in the cluster")
	return nil
}

// checkLocalData returns an error if this machine has local data other than the data that the
// cluster imported. o records the source of the cluster's data. Files is a fingerprint of a
// database's files.
func (m *member) checkLocalData(localDB importleveldb.Inspection, o *origin) error {
	if !localDB.Keys || o.Machine == m.replica.address && o.Files == localDB.Files {
		return nil
	}

	from := "was created empty"
	if o.Machine != "" {
		from = "has the data of " + o.Path + " on " + address.Short(o.Machine)
	}
	return fmt.Errorf("the cluster %s, but %s on this machine has different data, which would be ignored: move it away. "+
		"To overwrite the cluster's keys with it: skiff load --leveldb DIR --node %s",
		from, m.path, shell.Quote(address.Argument(m.node.Address())))
}

// conflictError returns the error for stepConflict, which lists all locations that have data.
func (state *migrationState) conflictError() error {
	sources := state.withData()
	for i, machine := range sources {
		sources[i] = state.machines[machine].Path + " on " + address.Short(machine)
	}
	if state.hasUserKeys {
		sources = append(sources, "the cluster")
	}
	return fmt.Errorf("only one machine's data can be migrated, but there is data in %s; "+
		"nothing was changed: move all but one away, and start again", strings.Join(sources, " and in "))
}
