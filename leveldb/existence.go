package leveldb

import (
	"context"
	"errors"
	"io/fs"

	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// The path of a replicated database is missing on each new machine, whatever the cluster holds.
// Many programs conclude from that that the database is new, and write their initial values. This
// file keeps the first failover from looking like a first start.

// openMode says what a call of OpenFile or WaitActive expects of the database.
type openMode struct {
	waitOnly     bool // WaitActive: it neither creates the database nor returns a handle
	readOnly     bool
	mustExist    bool
	mustNotExist bool
}

// modeOf returns the mode of an OpenFile call with the options o. A program that was told that the
// database is missing now means to create it, although another machine may be first.
func (r *replica) modeOf(path string, o *opt.Options) openMode {
	r.mu.Lock()
	defer r.mu.Unlock()
	mustExist := o.GetErrorIfMissing() || o.GetReadOnly()
	wantsToCreate := path == r.reportedMissing && !mustExist
	return openMode{readOnly: o.GetReadOnly(), mustExist: mustExist, mustNotExist: o.GetErrorIfExist() || wantsToCreate}
}

// recordExistence records for modeOf what the result of OpenFile has told the program.
func (r *replica) recordExistence(path string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.exclusive && errors.Is(err, fs.ErrNotExist):
		r.reportedMissing = path
	case err == nil, errors.Is(err, fs.ErrExist):
		r.reportedMissing = ""
	}
}

// checkExistence compares the database's content with what the program expects. It runs once the
// lock is held, since an earlier holder may have created the database while this machine waited.
// The sentinel is not wrapped, for os.IsExist.
func (m *member) checkExistence(ctx context.Context, mode openMode) error {
	switch {
	case mode.waitOnly:
		return m.markIfHasKeys(ctx)
	case mode.mustNotExist:
		hasKeys, err := m.hasKeys(ctx)
		if hasKeys {
			m.log().Warn("another machine has created the database: start this program again")
			return fs.ErrExist
		}
		return err
	case m.pathWasMissing:
		if hasKeys, _ := m.hasKeys(ctx); hasKeys { // an error only costs the warning
			m.log().Warn("the database has keys, although its path was missing on this machine: " +
				"a program that now writes its initial values overwrites them; call leveldb.WaitActive before looking at the path")
		}
	}
	return nil
}

// markIfHasKeys creates the marker if the database has keys.
func (m *member) markIfHasKeys(ctx context.Context) error {
	m.marking.Lock()
	defer m.marking.Unlock()
	if err := ctx.Err(); err != nil || isMarker(m.path) {
		return err
	}

	if hasKeys, err := m.hasKeys(ctx); !hasKeys {
		return err
	}
	return m.ensureMarker(ctx)
}

// markWhilePassive creates the marker as soon as the database has keys, or returns when ctx is done.
// Without it, a start without the cluster's configuration would serve a new, empty database.
func (m *member) markWhilePassive(ctx context.Context) {
	for {
		_ = m.markIfHasKeys(ctx) // takeOver repeats it, and reports a lasting error
		if isMarker(m.path) || !syncutil.Sleep(ctx, probeInterval) {
			return
		}
	}
}

func (m *member) hasKeys(ctx context.Context) (bool, error) {
	it := m.node.DB().WithContext(ctx).NewKeyIterator(nil, nil)
	defer it.Release()
	return it.First(), it.Error()
}

// checkMarker implements the options of an OpenFile after WaitActive, and creates the marker. By
// then the marker says whether the database exists, so checkMarker does not contact the cluster.
func (m *member) checkMarker(mode openMode) error {
	storedMarker, err := readMarker(m.path)
	switch exists := storedMarker != nil; {
	case err != nil: // the database may exist
		return err
	case exists && mode.mustNotExist:
		return fs.ErrExist
	case !exists && mode.mustExist:
		return fs.ErrNotExist
	}
	return m.ensureMarker(context.Background())
}
