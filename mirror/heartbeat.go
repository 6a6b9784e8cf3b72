package mirror

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/duration"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
)

// heartbeat shows that a run (one call of [Run]) is alive. A run stores a heartbeat in the target
// every ten seconds, also while it copies or waits, and a final heartbeat when it stops. The field
// names are a stored format; new fields can be added.
type heartbeat struct {
	Run     string // the run's random ID, as in record.Run
	Name    string `json:",omitempty"` // Stored.Name, if the run is a stored mirror
	At      time.Time
	Ended   bool   `json:",omitempty"` // this is the final heartbeat of the run
	Trouble string `json:",omitempty"` // why the run is stalled
	NoSpace bool   `json:",omitempty"` // Trouble is ErrNoSpace
	Latest  uint64 `json:",omitempty"` // the source's latest version
}

// trouble returns why the run is stalled.
func (b *heartbeat) trouble() error {
	if b.NoSpace {
		return noSpaceError(b.Trouble)
	}
	return errors.New(b.Trouble)
}

// noSpaceError is the text of an ErrNoSpace.
type noSpaceError string

func (e noSpaceError) Error() string { return string(e) }
func (noSpaceError) Unwrap() error   { return skiff.ErrNoSpace }

const (
	// heartbeatTimeout is how long a run can go without a heartbeat before it counts as stopped.
	heartbeatTimeout = 30 * time.Second
	// restartGrace is how long a mirror that stopped cleanly may take to restart before its range
	// counts as free.
	restartGrace = 5 * time.Second
	// finalHeartbeatTimeout limits the time for storing the final heartbeat.
	finalHeartbeatTimeout = 2 * time.Second
)

// startHeartbeats reports the run's status and stores heartbeats in the background. The returned
// function stops both, and stores the final heartbeat.
func (m *replicator) startHeartbeats(ctx context.Context) (stop func()) {
	runCtx, cancel := context.WithCancel(ctx)
	// A heartbeat in flight is not canceled, because it could then arrive after the final one.
	writeCtx, cancelWrite := context.WithCancel(context.WithoutCancel(ctx))

	var background sync.WaitGroup
	background.Go(func() { m.pollStatus(runCtx) })
	background.Go(func() {
		var lastStored time.Time
		var lastTrouble string
		for runCtx.Err() == nil {
			beat := m.newHeartbeat()
			due := time.Since(lastStored) >= idleInterval || beat.Trouble != lastTrouble
			if due {
				// fails until the run owns the range
				if m.target.storeHeartbeat(writeCtx, m.initialRecord.Into, &beat) == nil {
					lastStored = beat.At
					lastTrouble = beat.Trouble
				}
			}
			syncutil.Sleep(runCtx, time.Second)
		}
	})

	return func() {
		cancel()
		defer time.AfterFunc(finalHeartbeatTimeout, cancelWrite).Stop()
		background.Wait()

		beat := m.newHeartbeat()
		beat.Ended = true
		beat.Trouble = ""
		_ = m.target.storeHeartbeat(writeCtx, m.initialRecord.Into, &beat) // on failure, heartbeatTimeout applies
		cancelWrite()
	}
}

func (m *replicator) newHeartbeat() heartbeat {
	m.mu.Lock()
	defer m.mu.Unlock()

	beat := heartbeat{Run: m.initialRecord.Run, Name: m.options.storedName, At: time.Now(), Latest: m.progress.Latest}
	if m.progress.Trouble != nil {
		beat.Trouble = m.progress.Trouble.Error()
		beat.NoSpace = errors.Is(m.progress.Trouble, skiff.ErrNoSpace)
	}
	return beat
}

// controlExtension names the key space (see [skiff.DB.Extension]) that holds heartbeats, by target
// prefix, and the configurations of stored mirrors. It is separate from recordExtension, because
// every key there is a mirror's record.
const controlExtension = "mirrors"

// heartbeatKey returns the key of a mirror's heartbeat in controlExtension.
func heartbeatKey(into []byte) []byte { return append([]byte("life/"), into...) }

// storeHeartbeat implements Target. It writes only while beat.Run, the ID of a run, is registered
// as the owner of the target prefix into. A replaced run thus cannot overwrite a newer heartbeat.
func (c cluster) storeHeartbeat(ctx context.Context, into []byte, beat *heartbeat) error {
	encoded, err := json.Marshal(beat)
	if err != nil {
		return err
	}

	b := new(leveldb.Batch)
	b.Put(heartbeatKey(into), encoded)
	runOwnsRange := c.db.Owners().Also(nil, skiff.IfValue(into, []byte(beat.Run)))
	_, err = c.db.Extension(controlExtension).WriteIf(ctx, b, runOwnsRange)
	return err
}

// lastHeartbeat implements Target.
func (c cluster) lastHeartbeat(ctx context.Context, r *record) (heartbeat, error) {
	return readHeartbeat(ctx, c.db.Extension(controlExtension), r)
}

// readHeartbeat returns the latest heartbeat of the run that wrote r, or the zero value.
func readHeartbeat(ctx context.Context, control controlReader, r *record) (beat heartbeat, err error) {
	encoded, _, err := control.GetVersioned(ctx, heartbeatKey(r.Into))
	if errors.Is(err, leveldb.ErrNotFound) {
		return heartbeat{}, nil
	}

	if err == nil {
		err = json.Unmarshal(encoded, &beat)
	}
	if err == nil && beat.Run != r.Run { // the current run has stored none
		beat = heartbeat{}
	}
	return beat, err
}

// hasStopped reports whether the run that wrote the mirror record r has stopped: a timeout passes
// without a new heartbeat or write of the record, or the record is removed. It waits instead of
// looking at the heartbeat's age, to avoid comparing the clocks of two machines.
func (c cluster) hasStopped(ctx context.Context, r *record) (bool, error) {
	first, err := c.lastHeartbeat(ctx, r)
	if err != nil {
		return false, err
	}

	timeout := heartbeatTimeout
	if first.Ended { // a clean stop: wait only for a quick restart
		timeout = restartGrace
	}

	for begun := time.Now(); time.Since(begun) < timeout; {
		if !syncutil.Sleep(ctx, time.Second) {
			return false, errs.ContextCause(ctx)
		}

		current, err := c.load(ctx, r.Into)
		if errors.Is(err, ErrNoMirror) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
		last, err := c.lastHeartbeat(ctx, &current)
		if err != nil {
			return false, err
		}

		if active := current.Writes != r.Writes || !last.At.Equal(first.At); active {
			return false, nil
		}
	}
	return true, nil
}

// checkTakeover returns an error if this run must not take over the target range from the run that
// wrote r. That is the case while a mirror of another source is active there. A stored mirror (one
// that the leader runs, see [Add]) also does not take over from an active manual call of [Run].
func (m *replicator) checkTakeover(ctx context.Context, r *record) error {
	otherSource := r.Source != m.initialRecord.Source
	startedManually := m.options.storedName == ""
	if !otherSource && startedManually { // a manual run replaces any run of the same source
		return nil
	}

	beat, err := m.target.lastHeartbeat(ctx, r)
	if err != nil {
		return err
	}
	if sameStoredMirror := !otherSource && beat.Name == m.options.storedName; sameStoredMirror {
		return nil
	}

	// A periodic mirror (Options.Every) reserves its range between its runs.
	freeAt := beat.At.Add(2 * min(r.Every, duration.Never)) // At is from another machine's clock
	reserved := r.Every > 0 && time.Now().Before(freeAt)
	if otherSource && reserved {
		return fmt.Errorf("%w: a mirror of another cluster, %s, writes to %q every %v; "+
			"copy into another prefix, or stop that mirror and start this one after %s; "+
			"to start it at once, promote the copy, and choose to merge or to replace",
			ErrOverlap, r.Source, r.Into, r.Every, freeAt.Format(time.RFC3339))
	}

	m.updateStatus(func(s *Status) {
		*s = r.status()
		s.Trouble = fmt.Errorf("a mirror of cluster %s has written to %q: waiting to see whether it still runs",
			r.Source, r.Into)
	})
	stopped, err := m.target.hasStopped(ctx, r)
	switch {
	case err != nil:
		return err
	case stopped:
		m.updateStatus(func(s *Status) { s.Trouble = nil })
		return nil
	case otherSource:
		return fmt.Errorf("%w: a mirror of another cluster, %s, writes to %q; stop that mirror, or copy into another prefix",
			ErrOverlap, r.Source, r.Into)
	}
	return ErrTakenOver
}
