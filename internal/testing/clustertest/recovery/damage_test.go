package recovery_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// flipsPerKind returns the number of bytes to flip in each kind of file. SKIFF_TEST_FLIPS overrides
// it.
func flipsPerKind(t *testing.T, n int) int {
	if s := os.Getenv("SKIFF_TEST_FLIPS"); s != "" {
		var err error
		if n, err = strconv.Atoi(s); err != nil {
			t.Fatal(err)
		}
	}
	return n
}

// specimen is the data directory of a stopped node, with its expected content.
type specimen struct {
	t       *testing.T
	change  func(*skiff.Options)
	c       *clustertest.Cluster
	dir     string
	content map[string]string
	report  skiff.CheckReport
}

// newSpecimen creates a directory with tables and a journal, a snapshot, and log entries after it.
// With late, the snapshot is in the middle of the journal.
func newSpecimen(t *testing.T, store skiff.LogStore, late bool) *specimen {
	t.Helper()
	s := &specimen{t: t, content: map[string]string{}, change: func(o *skiff.Options) {
		clustertest.ManualSnapshots(o)
		o.HeartbeatTimeout = 50 * time.Millisecond
		o.LogStore = store
		o.TrailingLogs = 5
		o.StateOptions = &opt.Options{WriteBuffer: 64 << 10, CompactionTableSize: 32 << 10, BlockSize: 1 << 10}
	}}
	s.c = clustertest.New(t, 1, s.change)
	s.dir = filepath.Join(s.c.Dir, "0")

	s.write(0, 20)
	s.c.Snapshot(0)
	s.write(20, 30)
	s.c.StopAbruptly(0)
	s.c.Start(0)
	s.write(30, 33)
	if late {
		s.write(33, 36)
		s.c.Snapshot(0)
	}
	s.write(36, 38)

	sum, err := s.c.Node(0).Checksum(clustertest.Context(t))
	require.NoError(t, err)
	s.c.StopAbruptly(0)
	s.report = s.check()
	r := s.report
	if len(r.Problems) > 0 {
		t.Fatalf("before any damage: got the problems %v, want none", r.Problems)
	}
	if r.Sum != sum.String() || r.AppliedIndex != sum.Index {
		t.Fatalf("before any damage: got checksum %s at index %d, want the node's %v at %d", r.Sum, r.AppliedIndex, sum, sum.Index)
	}
	if r.Keys != uint64(len(s.content)) {
		t.Fatalf("before any damage: got %d keys, want %d", r.Keys, len(s.content))
	}
	return s
}

func (s *specimen) write(from, to int) {
	s.t.Helper()
	for i := from; i < to; i++ {
		var b leveldb.Batch
		for j := range 100 {
			key, value := fmt.Sprintf("key-%d-%d", j, i%25), fmt.Sprintf("value %d of %d %s", j, i, strings.Repeat("x", j%50))
			b.Put([]byte(key), []byte(value))
			s.content[key] = value
		}
		require.NoError(s.t, s.c.Node(0).DB().Write(&b, nil))
	}
}

func (s *specimen) check() skiff.CheckReport {
	s.t.Helper()
	report, err := skiff.Check(clustertest.Context(s.t), s.dir)
	require.NoError(s.t, err)
	return report
}

// kindOf returns the kind of a file in a data directory. It is empty for locks, and for files that
// Skiff does not read.
func kindOf(path string) string {
	name, dir := filepath.Base(path), filepath.Base(filepath.Dir(path))
	switch ext := filepath.Ext(name); {
	case strings.HasPrefix(name, "LO"), // LOCK, LOG
		name == "CURRENT.bak":
		return ""
	case name == "CURRENT" && dir == "state":
		return "state's CURRENT"
	case strings.HasPrefix(name, "MANIFEST"):
		return "MANIFEST"
	case ext == ".ldb":
		return "table"
	case ext == ".log":
		return "journal"
	case ext == ".wal":
		return "segment"
	}
	return name
}

// files returns the files of the directory by kind.
func (s *specimen) files() map[string][]string {
	s.t.Helper()
	files := map[string][]string{}
	err := filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
		if kind := kindOf(path); err == nil && !d.IsDir() && kind != "" {
			files[kind] = append(files[kind], path)
		}
		return err
	})
	require.NoError(s.t, err)
	if len(files) < 8 {
		s.t.Errorf("got files of %d kinds, want at least 8", len(files))
	}
	return files
}

// used returns the content of a file without the unused end of a preallocated segment.
func used(t *testing.T, path string) []byte {
	t.Helper()
	f, err := os.Open(path)
	require.NoError(t, err)
	defer f.Close()
	data := make([]byte, 1<<20)
	n, _ := f.ReadAt(data, 0)
	data = data[:n]
	if kindOf(path) == "segment" {
		data = []byte(strings.TrimRight(string(data), "\x00"))
	}
	return data
}

// flip changes a byte, preferably one that is not zero, because most zeros are unused. It returns
// the offset, and a function that restores the byte.
func flip(t *testing.T, rnd *rand.Rand, file string) (offset int64, undo func()) {
	t.Helper()
	data := used(t, file)
	at := rnd.IntN(len(data))
	for tries := 0; data[at] == 0 && tries < 20; tries++ {
		at = rnd.IntN(len(data))
	}

	was, now := data[at], data[at]^byte(1+rnd.IntN(255))
	if rnd.IntN(2) == 0 {
		now = was ^ 1<<rnd.IntN(8)
	}
	overwrite(t, file, int64(at), now)
	return int64(at), func() { overwrite(t, file, int64(at), was) }
}

func overwrite(t *testing.T, file string, at int64, b byte) {
	t.Helper()
	f, err := os.OpenFile(file, os.O_RDWR, 0)
	if err == nil {
		_, err = f.WriteAt([]byte{b}, at)
		err = errors.Join(err, f.Close())
	}
	require.NoError(t, err)
}

// Check detects each flipped byte, except unused ones.
func TestCheckDetectsFlippedBytes(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
		t.Run(string(store), func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				s := newSpecimen(t, store, false)
				rnd := rand.New(rand.NewPCG(clustertest.Seed(t), 0))
				for kind, files := range s.files() {
					seen := 0
					for range flipsPerKind(t, 5) {
						file := files[rnd.IntN(len(files))]
						offset, undo := flip(t, rnd, file)
						report := s.check()
						undo()

						switch {
						case len(report.Problems) > 0:
							seen++
							if !slices.ContainsFunc(report.Problems, func(p skiff.Problem) bool {
								return p.File == file || p.File == filepath.Dir(file)
							}) {
								t.Errorf("byte %d of %s: got %v, want a problem in that file or its directory",
									offset, file, report.Problems)
							}
						case fmt.Sprint(report) != fmt.Sprint(s.report):
							t.Errorf("byte %d of %s: undetected corruption: got %+v, want %+v", offset, file, report, s.report)
						}
					}
					if seen == 0 &&
						slices.Contains([]string{"MANIFEST", "CURRENT", "state's CURRENT", "journal", "segment", "skiff.json"}, kind) {
						t.Errorf("no flipped byte was detected in %s", kind)
					}
				}

				if got := s.check(); fmt.Sprint(got) != fmt.Sprint(s.report) {
					t.Errorf("final check: got %+v, want %+v", got, s.report)
				}
			})
		})
	}
}

// copyTo copies the directory.
func (s *specimen) copyTo(t *testing.T, dir string) {
	t.Helper()
	err := filepath.WalkDir(s.dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}

		rel, err := filepath.Rel(s.dir, path)
		if err != nil {
			return err
		}
		target := filepath.Join(dir, rel)
		if d.IsDir() {
			return os.MkdirAll(target, 0o700)
		}

		info, err := d.Info()
		if err != nil {
			return err
		}
		if err := os.WriteFile(target, used(t, path), 0o600); err != nil {
			return err
		}
		return os.Truncate(target, info.Size())
	})
	require.NoError(t, err)
}

// copyOf prepares a cluster whose only node has a copy of the directory.
func (s *specimen) copyOf(t *testing.T) *specimen {
	t.Helper()
	c := clustertest.Prepare(t, 1, s.change)
	dir := filepath.Join(c.Dir, "0")
	s.copyTo(t, dir)
	return &specimen{t: t, change: s.change, c: c, dir: dir, content: s.content, report: s.report}
}

// isClearError reports whether an error is ErrCorrupt, names the damaged file, and includes the
// repair advice.
func isClearError(err error, file string) bool {
	text := fmt.Sprint(err)
	return errors.Is(err, skiff.ErrCorrupt) && strings.Contains(text, filepath.Base(file)) &&
		strings.Contains(text, errs.RepairAdvice)
}

// A node with a flipped byte in its directory either refuses to start, or returns only correct data
// and clear errors, even after compactions.
func TestStartWithFlippedBytes(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
		t.Run(string(store), func(t *testing.T) {
			t.Parallel()
			s := newSpecimen(t, store, false)
			seed := clustertest.Seed(t)

			for kind := range s.files() {
				t.Run(kind, func(t *testing.T) {
					t.Parallel()
					rnd := rand.New(rand.NewPCG(seed, 0))
					for range flipsPerKind(t, 2) {
						d := s.copyOf(t)
						files := d.files()[kind]
						file := files[rnd.IntN(len(files))]
						offset, _ := flip(t, rnd, file)
						t.Logf("byte %d of %s", offset, file)
						d.use(file)
					}
				})
			}
		})
	}
}

// The only member of a cluster serves even if a log entry before its snapshot is damaged, because
// it does not need that entry.
func TestOnlyMemberWithDamagedOldEntry(t *testing.T) {
	t.Parallel()
	s := newSpecimen(t, skiff.LogStoreBolt, true).copyOf(t)

	file := s.files()["log.db"][0]
	content, err := os.ReadFile(file)
	require.NoError(t, err)
	damaged := bytes.ReplaceAll(content, []byte("value 0 of 33 "), []byte("VALUE 0 of 33 "))
	require.NoError(t, os.WriteFile(file, damaged, 0o600))
	if len(s.check().Problems) == 0 {
		t.Fatal("no entry is damaged")
	}

	s.c.Start(0)
	s.c.WaitReady()
	if got, err := contentOf(s.c.Node(0).DB().NewIterator(nil, nil)); err != nil || !maps.Equal(got, s.content) {
		t.Errorf("%d keys, %v, want %d", len(got), err, len(s.content))
	}
}

// use starts a node, and reads, compacts and writes. All errors must name file.
func (s *specimen) use(file string) {
	t := s.t
	n := s.c.NewNode(0)
	if err := n.Start(clustertest.Context(t)); err != nil {
		if !isClearError(err, file) {
			t.Errorf("start: got %v, want nil, or ErrCorrupt with %s and the repair advice", err, file)
		}
		return
	}

	defer func() {
		if err := n.Stop(clustertest.Context(t)); err != nil && !strings.Contains(err.Error(), filepath.Base(file)) {
			t.Errorf("stop: got %v, want nil, or an error that names %s", err, file)
		}
	}()
	if err := n.WaitReady(clustertest.Context(t)); err != nil {
		if !errors.Is(err, skiff.ErrFailed) || !isClearError(err, file) {
			t.Errorf("wait until ready: got %v, want nil, or ErrFailed and ErrCorrupt with %s and the repair advice", err, file)
		}
		return
	}

	for range 2 {
		s.readAll(n.DB(), file)
		if err := n.DB().CompactRange(util.Range{}); err != nil && !isClearError(err, file) {
			t.Errorf("compact: got %v, want nil, or ErrCorrupt with %s and the repair advice", err, file)
		}
	}

	if err := n.DB().Put([]byte("new"), nil, nil); err != nil && (!errors.Is(err, skiff.ErrFailed) || !isClearError(err, file)) {
		t.Errorf("put: got %v, want nil, or ErrFailed and ErrCorrupt with %s and the repair advice", err, file)
	}
}

// readAll reads the whole database twice.
func (s *specimen) readAll(db *skiff.DB, file string) {
	got, err := contentOf(db.NewIterator(nil, nil))
	switch {
	case err != nil && !isClearError(err, file):
		s.t.Errorf("iterate: got %v, want nil, or ErrCorrupt with %s and the repair advice", err, file)
	case err == nil && !maps.Equal(got, s.content):
		s.t.Errorf("iterate: %d keys, want %d, or other values", len(got), len(s.content))
	}

	db = db.WithConsistency(skiff.StaleReads)
	for key, value := range s.content {
		v, err := db.Get([]byte(key), nil)
		if err != nil && !isClearError(err, file) || err == nil && string(v) != value {
			s.t.Errorf("get %s: %q, %v, want %q", key, v, err, value)
			return
		}
	}
}

func contentOf(it iterator.Iterator) (map[string]string, error) {
	defer it.Release()
	content := map[string]string{}
	for it.Next() {
		content[string(it.Key())] = string(it.Value())
	}
	return content, it.Error()
}

// If a crash or damage has torn the tail of goleveldb's journal, the node replays the Raft log. If
// the log no longer has those entries, Start fails with ErrCorrupt.
func TestTruncatedJournal(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	s := newSpecimen(t, skiff.LogStoreBolt, true)
	cut := func(name string, change func(t *testing.T, file string), repairable bool) {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := s.copyOf(t)
			file := d.files()["journal"][0]
			change(t, file)

			report := d.check()
			if len(report.Problems) == 0 || report.AppliedIndex >= s.report.AppliedIndex {
				t.Fatalf("got %+v, want problems and a lower applied index", report)
			}
			for _, p := range report.Problems {
				if p.Repairable != repairable {
					t.Errorf("got %+v, want Repairable to be %t", p, repairable)
				}
			}

			n := d.c.NewNode(0)
			told := n.Subscribe(100)
			err := n.Start(clustertest.Context(t))
			if !repairable {
				if !errors.Is(err, skiff.ErrCorrupt) || !strings.Contains(err.Error(), d.dir) {
					t.Errorf("start: %v, want ErrCorrupt", err)
				}
				return
			}

			require.NoError(t, err)
			if e := clustertest.NextOf[skiff.Warning](t, told); !strings.Contains(e.Err.Error(),
				"state store has a torn tail; replaying the Raft log: ") {
				t.Errorf("got the warning %v, want one about replaying the Raft log after a torn tail", e.Err)
			}
			if got, err := contentOf(n.DB().NewIterator(nil, nil)); err != nil || !maps.Equal(got, s.content) {
				t.Errorf("%d keys, %v, want %d", len(got), err, len(s.content))
			}

			if err := n.Stop(clustertest.Context(t)); err != nil {
				t.Error(err)
			}
			if report := d.check(); len(report.Problems) > 0 || report.Keys != s.report.Keys {
				t.Errorf("afterwards: got %+v, want all keys and no problems", report)
			}
		})
	}

	cut("torn", func(t *testing.T, file string) {
		require.NoError(t, os.Truncate(file, int64(len(used(t, file))-10)))
	}, true)
	cut("damaged", func(t *testing.T, file string) {
		data := used(t, file)
		overwrite(t, file, int64(len(data)-10), data[len(data)-10]^1)
	}, true)
	cut("damaged before the snapshot", func(t *testing.T, file string) {
		overwrite(t, file, 10, used(t, file)[10]^1)
	}, false)
}

// An SSTable is damaged while the node runs. Readers get a clear error, both in-process and through
// a client, and the node fails at its next write.
func TestDamagedTableOfRunningNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		s := newSpecimen(t, skiff.LogStoreBolt, false).copyOf(t)
		s.c.Start(0)
		s.c.WaitReady()
		synctest.Wait() // the compaction after the start replaces tables

		tables := s.files()["table"]
		var file string
		for _, table := range tables {
			data := used(t, table)
			if len(data) < 10<<10 {
				continue
			}
			file = table
			for at := 1 << 10; at < len(data)-(4<<10); at += 1 << 10 { // damages nearly all blocks
				overwrite(t, table, int64(at), data[at]^1)
			}
		}
		if file == "" {
			t.Fatal("no table is large")
		}

		isClear := func(what string, err error) {
			t.Helper()
			if !errors.Is(err, skiff.ErrCorrupt) || !strings.Contains(err.Error(), ".ldb") ||
				!strings.Contains(err.Error(), errs.RepairAdvice) {
				t.Errorf("%s: %v, want ErrCorrupt, the file and the repair advice", what, err)
			}
		}
		n := s.c.Node(0)
		for where, db := range map[string]*skiff.DB{"node": n.DB(), "client": clustertest.Dial(s.c)} {
			_, err := contentOf(db.NewIterator(nil, nil))
			isClear(where+" iterate", err)
			_, err = contentOf(db.NewIterator(nil, &opt.ReadOptions{Strict: opt.StrictOverride}))
			isClear(where+" iterate, and never mind", err)

			snap, err := db.GetSnapshot()
			require.NoError(t, err)
			_, err = contentOf(snap.NewIterator(nil, nil))
			isClear(where+" iterate over a snapshot", err)

			tr, err := db.OpenTransaction()
			require.NoError(t, err)
			_, err = contentOf(tr.NewIterator(nil, nil))
			isClear(where+" iterate in a transaction", err)
			tr.Discard()

			_, err = db.Checksum(clustertest.Context(t))
			isClear(where+" checksum", err)
			isClear(where+" get", firstError(s.content, db.Get))
			isClear(where+" get from a snapshot", firstError(s.content, snap.Get))
			snap.Release()
		}

		err := n.DB().CompactRange(util.Range{})
		if err != nil { // it may return before goleveldb reads the damaged blocks
			isClear("compact", err)
		}

		err = nil
		for ctx := clustertest.Context(t); err == nil && ctx.Err() == nil; { // goleveldb reports the damage asynchronously
			err = n.DB().WithContext(ctx).Put([]byte("k"), nil, nil)
			time.Sleep(time.Millisecond)
		}
		isClear("put", err)
		if !errors.Is(err, skiff.ErrFailed) {
			t.Fatalf("put: %v, want ErrFailed", err)
		}

		<-n.Done()
		isClear("the node", n.Err())
		_ = n.Stop(clustertest.Context(t)) // the error was checked above
		s.c.Forget(0)
	})
}

func firstError(content map[string]string, get func([]byte, *opt.ReadOptions) ([]byte, error)) error {
	for key := range content {
		if _, err := get([]byte(key), nil); err != nil {
			return err
		}
	}
	return nil
}

// stamps returns the content and the modification time of the files in a directory.
func stamps(t *testing.T, dir string) map[string]string {
	t.Helper()
	stamps := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil && d.IsDir() {
			stamps[path] = fmt.Sprint(info.Mode(), info.ModTime())
		} else if err == nil {
			stamps[path] = fmt.Sprint(info.Mode(), info.ModTime(), info.Size(), string(used(t, path)))
		}
		return err
	})
	require.NoError(t, err)
	return stamps
}

func TestCheckChangesNothing(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		for _, store := range []skiff.LogStore{skiff.LogStoreBolt, skiff.LogStoreWAL} {
			s := newSpecimen(t, store, false)
			for _, damage := range []string{"", "journal", "MANIFEST", "skiff.json"} {
				if damage != "" {
					file := s.files()[damage][0]
					overwrite(t, file, 20, used(t, file)[20]^1)
				}
				before := stamps(t, s.dir)
				s.check()
				if after := stamps(t, s.dir); !maps.Equal(after, before) {
					t.Errorf("%s, after damage to %q: the directory was modified", store, damage)
				}
			}
		}
	})
}

// Check returns an error, not a report, for reasons other than damage.
func TestCheckRefuses(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		dir := filepath.Join(c.Dir, "0")
		check := func(dir string, want error) {
			t.Helper()
			if _, err := skiff.Check(clustertest.Context(t), dir); !errors.Is(err, want) || !strings.Contains(err.Error(), dir) {
				t.Errorf("%v, want %v", err, want)
			}
		}

		check(dir, skiff.ErrInUse)
		c.StopAbruptly(0)

		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		if _, err := skiff.Check(ctx, dir); !errors.Is(err, context.Canceled) {
			t.Errorf("with a canceled context: got %v, want context.Canceled", err)
		}

		check(filepath.Join(dir, "missing"), fs.ErrNotExist)
		check(t.TempDir(), skiff.ErrMismatch)
		check(filepath.Join(dir, "raft"), skiff.ErrMismatch)

		require.NoError(t, os.WriteFile(filepath.Join(dir, "skiff.json"), identityOfFormat(t, 1), 0o600))
		check(dir, skiff.ErrMismatch)
	})
}

// Check reports all problems, not only the first one.
func TestCheckReportsAll(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		s := newSpecimen(t, skiff.LogStoreBolt, false)
		files := s.files()
		damaged := []string{files["skiff.json"][0], files["log.db"][0], files["stable.db"][0], files["journal"][0]}
		for _, file := range damaged {
			data := used(t, file)
			at := 100
			if kindOf(file) == "stable.db" {
				at = 4096 + 32 // in a meta page
			}
			if kindOf(file) == "log.db" {
				at = 32
			}
			overwrite(t, file, int64(at), data[at]^1)
		}

		report := s.check()
		for _, file := range damaged {
			if !slices.ContainsFunc(report.Problems, func(p skiff.Problem) bool { return p.File == file }) {
				t.Errorf("no problem names %s: %v", file, report.Problems)
			}
		}
		if report.LogStore != skiff.LogStoreBolt || report.Sum == "" {
			t.Errorf("got %+v, want LogStoreBolt and a checksum", report)
		}
	})
}

// Check reports missing files. It reports no problem for a directory that looks as if the node was
// killed early in its first start.
func TestCheckIncomplete(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		c.Put(0, "k")
		c.StopAbruptly(0)
		dir := filepath.Join(c.Dir, "0")
		for _, step := range []struct {
			remove   string
			problems bool
		}{
			{filepath.Join("raft", "stable.db"), true}, // holds the vote
			{"raft", true}, // holds the entries after the snapshot
			{filepath.Join("state", "CURRENT"), true},
			{"state", false},
			{"LOCK", false},
		} {
			require.NoError(t, os.RemoveAll(filepath.Join(dir, step.remove)))
			report, err := skiff.Check(clustertest.Context(t), dir)
			if err != nil || (len(report.Problems) > 0) != step.problems || report.Address != c.Addrs[0] {
				t.Errorf("without %s: got %+v, %v; want address %s, and problems: %t",
					step.remove, report, err, c.Addrs[0], step.problems)
			}
			if step.remove == filepath.Join("raft", "stable.db") {
				if err := startNode(t, c, c.Addrs[0], skiff.Options{Dir: dir}); !isClearError(err, step.remove) {
					t.Errorf("start without %s: got %v, want ErrCorrupt with that file and the repair advice", step.remove, err)
				}
			}
		}
	})
}
