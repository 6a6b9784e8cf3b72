package offline

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/storage/raftlog/walfile"
)

// Report is the result of [Check]. Fields that could not be read are zero, and Problems gives the
// reason.
type Report struct {
	Format      int
	Address     string
	ClusterID   string // hexadecimal; empty while not known
	Incarnation string // the random ID of the data directory
	LogStore    raftlog.Kind

	Term              uint64
	AppliedIndex      uint64 // the last entry in the state store
	AppliedTerm       uint64
	SnapshotIndex     uint64 // log index of the latest Raft snapshot
	LogFirst, LogLast uint64 // 0 if the log is empty
	LogLastTerm       uint64 // of the entry at LogLast

	Keys uint64 // number of user keys
	Sum  string // the checksum of the state, hexadecimal

	Problems []Problem // empty if the directory is intact
}

// Problem is one problem in a data directory.
type Problem struct {
	File       string // or directory
	Text       string
	Repairable bool // the next start repairs it from the log
	Recovering bool // an interrupted recovery or relocation has to be completed
	InState    bool // a file of the state store is corrupt
}

// Check verifies a data directory. It reads the whole directory, modifies nothing, and keeps nodes
// from starting there until it returns. Corruption is listed in the report. An error means that the
// directory could not be checked.
func Check(ctx context.Context, dir string) (Report, error) {
	c := &checker{ctx: ctx, dir: dir}
	err := c.run()
	if err == nil && ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	return c.report, err
}

// maxProblems limits the number of problems that are reported per file.
const maxProblems = 20

// checker holds the state of one call of Check.
type checker struct {
	ctx    context.Context
	dir    string
	report Report

	store *storage.Store // nil if it cannot be read
	log   *raftlog.Log   // nil if it cannot be read

	outdated error // set if the store's feature level is too new for this version to check
	denied   error // set if this process may not read a file, which says nothing about its content

	recovery   *datadir.Recovery // the interrupted recovery, or nil
	relocating bool              // a relocation was interrupted
	oldFormat  bool              // the directory needs an [Upgrade]
}

// run locks the directory and checks it. It first drops the files from the page cache, so that the
// check reads what is on the disk.
func (c *checker) run() error {
	release, err := datadir.Hold(c.dir)
	if err != nil {
		return err
	}
	defer func() { _ = release() }() // nothing was written

	// Files that cannot be listed are reported when they are read.
	_ = filepath.WalkDir(c.dir, func(path string, _ fs.DirEntry, _ error) error {
		datadir.DropCache(path)
		return c.ctx.Err()
	})
	return c.examine()
}

// examine checks the whole directory, which the caller has locked.
func (c *checker) examine() error {
	if err := c.checkIdentity(); err != nil || c.relocating {
		return err // during a relocation, the store and the log may belong to different clusters
	}

	c.runCheck(c.path("state"), c.checkState)
	defer func() {
		if c.store != nil {
			_ = c.store.Close()
		}
	}()
	if c.outdated != nil {
		return c.outdated
	}

	raftDir := c.path("raft")
	kind := c.report.LogStore
	logPath := raftlog.LogPath(raftDir, kind)
	c.runCheck(logPath, func() (err error) {
		c.log, err = raftlog.OpenReadOnly(c.ctx, raftDir, kind, c.addProblem)
		return err
	})
	if c.log != nil {
		defer func() { _ = c.log.Close() }()
		c.runCheck(logPath, func() error { return c.checkEntries(logPath) })
	}

	c.runCheck(raftlog.StablePath(raftDir), func() error { return c.checkTerm(raftDir) })
	c.checkContinuity()
	if c.denied != nil {
		return c.denied
	}

	damaged := slices.ContainsFunc(c.report.Problems, func(p Problem) bool { return !p.Repairable })
	if c.oldFormat && !damaged { // also report whether the directory can be upgraded
		return refuseUnapplied(c.dir, c.store, c.log)
	}
	return nil
}

func (c *checker) path(elem ...string) string {
	return filepath.Join(append([]string{c.dir}, elem...)...)
}

// runCheck calls check, and records its error or panic as a problem with the file.
func (c *checker) runCheck(file string, check func() error) {
	if err := errs.CatchCorruption(check); err != nil {
		c.addProblem(file, err)
	}
}

// addProblem records a problem. It is attributed to the file that err names, or else to file.
func (c *checker) addProblem(file string, err error) { c.record(file, err, false /* repairable */) }

// record adds a problem to the report, unless it is a duplicate or the file already has
// maxProblems. It strips the file name and the repair advice from the error's text.
func (c *checker) record(file string, err error, repairable bool) {
	if c.ctx.Err() != nil {
		return // the error may be caused by the cancellation
	}
	if errors.Is(err, fs.ErrPermission) {
		c.denied = err
		return
	}

	text := err.Error()
	var stateErr *storage.DamageError
	var logErr *walfile.DamageError
	var identityErr *datadir.CorruptError
	switch {
	case errors.As(err, &stateErr):
		file, text = stateErr.File, stateErr.Err.Error()
	case errors.As(err, &logErr):
		file, text = logErr.File, logErr.Err.Error()
	case errors.As(err, &identityErr):
		file, text = identityErr.File, identityErr.Err.Error()
	}

	for _, redundant := range []string{errs.ErrCorrupt.Error() + ": ", "open " + file + ": ", file + ": "} {
		text = strings.ReplaceAll(text, redundant, "")
	}
	text = strings.ReplaceAll(strings.ReplaceAll(text, "; "+errs.RepairAdvice, ""), "\n", "; ")
	p := Problem{File: file, Text: text, Repairable: repairable, InState: stateErr != nil && !repairable}

	problemsInFile := 0
	for _, earlier := range c.report.Problems {
		if earlier.File == file {
			problemsInFile++
		}
		if earlier == p || problemsInFile >= maxProblems {
			return
		}
	}
	c.report.Problems = append(c.report.Problems, p)
}

// checkIdentity reads skiff.json into the report, and records an interrupted recovery or relocation
// as a problem. If the file does not name the kind of log store, the files on disk decide.
func (c *checker) checkIdentity() error {
	id, err := datadir.ReadIdentity(c.dir)
	var damage *datadir.CorruptError
	switch {
	case errors.As(err, &damage):
		c.addProblem(damage.File, err)
	case err != nil:
		return err
	}

	r := &c.report
	r.Format = id.Format
	r.Address = id.Address
	r.ClusterID = id.ClusterID
	r.Incarnation = id.Incarnation
	r.LogStore = raftlog.Kind(id.LogStore)

	c.oldFormat = err == nil && id.Outdated()
	if c.oldFormat && id.Recovery != nil {
		return &UpgradeError{Dir: c.dir, Reason: interruptedRecovery}
	}

	c.recovery = id.Recovery
	if c.recovery != nil {
		r.Problems = append(r.Problems, Problem{
			File:       c.path("skiff.json"),
			Text:       datadir.ErrRecovering.Error(),
			Recovering: true,
		})
	}

	c.relocating = id.Relocation != nil
	if c.relocating {
		r.Problems = append(r.Problems, Problem{
			File:       c.path("skiff.json"),
			Text:       datadir.ErrRelocating.Error(),
			Recovering: true,
		})
	}

	if r.LogStore == "" {
		switch _, err := os.Stat(raftlog.LogPath(c.path("raft"), raftlog.Bolt)); {
		case err == nil:
			r.LogStore = raftlog.Bolt
		case errors.Is(err, fs.ErrNotExist):
			r.LogStore = raftlog.WAL
		default:
			return err
		}
	}
	return nil
}

// checkState opens the current state store and verifies all of it. Most damage is recorded in the
// report instead of being returned, so that the remaining checks still run.
func (c *checker) checkState() (err error) {
	storePath, err := c.currentState()
	if err != nil {
		return err
	}
	if storePath == "" { // there is no store yet, so check the log against an empty one
		c.store, err = storage.OpenMemory(nil)
		return err
	}

	store, err := storage.OpenReadOnly(storePath, nil)
	if err != nil {
		c.addProblem(storePath, err)
		return nil
	}
	c.store = store

	_, err = statemachine.LevelOf(store, command.SupportedLevels)
	if errors.As(err, new(*statemachine.OutdatedError)) {
		c.outdated = err
		return nil
	}

	if err := store.VerifyTables(c.ctx, func(err error) { c.addProblem(storePath, err) }); err != nil {
		return err
	}

	c.runCheck(storePath, c.checkPositions)
	c.runCheck(storePath, c.checkContent)
	c.runCheck(storePath, func() error {
		return store.Sessions(func(id uint64, data []byte) error {
			if _, err := command.DecodeSession(data); err != nil && !c.oldFormat {
				c.addProblem(storePath, fmt.Errorf("session %d: %w", id, err))
			}
			return nil
		})
	})
	return nil
}

// currentState returns the path of the current state store, or "" if it does not exist yet.
func (c *checker) currentState() (string, error) {
	if _, err := os.Stat(c.path("state")); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}

	root, err := storage.NewDirRoot(c.path("state"))
	if err != nil {
		return "", err
	}
	name, err := storage.CurrentState(root)
	if err != nil || name == "" {
		return "", err
	}

	if _, err := os.Stat(root.Path(name)); errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	return root.Path(name), nil
}

// checkPositions reads the store's last applied entry and its snapshot marker, which is the
// metadata of the latest Raft snapshot, into the report. It checks the marker's configuration, and
// that the store belongs to the directory's cluster.
func (c *checker) checkPositions() error {
	applied, err := c.store.Applied()
	if err != nil {
		return err
	}
	c.report.AppliedIndex, c.report.AppliedTerm = applied.Index, applied.Term

	marker, err := c.store.Marker()
	if err != nil {
		return err
	}
	c.report.SnapshotIndex = marker.Index
	if marker.Index > 0 {
		if _, err := consensus.DecodeConfiguration(marker.Configuration.Data); err != nil {
			return fmt.Errorf("snapshot marker: %w", err)
		}
	}

	id, err := c.store.ClusterID()
	if err != nil {
		return err
	}
	// After a crash, the id may not be in skiff.json yet.
	directoryID := c.report.ClusterID
	bothSet := directoryID != "" && id != nil
	if bothSet && directoryID != hex.EncodeToString(id) && !c.isRecoveryID(id) {
		return fmt.Errorf("the state store belongs to cluster %x, but the directory to cluster %s", id, directoryID)
	}
	return nil
}

// isRecoveryID reports whether id is the new cluster id of an interrupted recovery.
func (c *checker) isRecoveryID(id []byte) bool {
	return c.recovery != nil && c.recovery.ClusterID == hex.EncodeToString(id)
}

// checkContent validates every key-value pair, counts the user keys, and computes the state's
// checksum.
func (c *checker) checkContent() error {
	view, err := c.store.Snapshot()
	if err != nil {
		return err
	}
	defer view.Release()

	keys := uint64(0)
	sum, err := view.ChecksumEach(c.ctx, func(key, value []byte) {
		if keyspace.Users.Has(key) {
			keys++
		}
		if err := storage.CheckPair(key, value, c.report.AppliedIndex); err != nil {
			c.addProblem(c.store.Path(), err)
		}
	})
	if err != nil {
		return err
	}

	c.report.Keys = keys
	c.report.Sum = hex.EncodeToString(sum[:])
	return nil
}

// checkContinuity checks that the store, its latest Raft snapshot and the log are consistent, as a
// node does at startup. It also reports the store's truncated files.
func (c *checker) checkContinuity() {
	continuous := c.store != nil && c.log != nil
	if continuous {
		if err := disk.CheckContinuity(c.store, c.log); err != nil {
			continuous = false
			c.addProblem(c.dir, err)
		}
	}

	if c.store == nil {
		return
	}
	for _, truncated := range c.store.TruncatedFiles() {
		c.record(c.dir, truncated, continuous) // repairable only if the log still contains the lost writes
	}
}
