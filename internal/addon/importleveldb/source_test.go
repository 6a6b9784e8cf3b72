package importleveldb_test

import (
	"bufio"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/importleveldb"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// backwards is a comparer that Skiff does not support.
type backwards struct{ comparer.Comparer }

func (backwards) Name() string            { return "backwards" }
func (backwards) Compare(a, b []byte) int { return comparer.DefaultComparer.Compare(b, a) }

// damage changes bytes in the middle of a file.
func damage(t *testing.T, dir, pattern string) (file string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, pattern))
	require.NoError(t, err)
	if len(files) == 0 {
		t.Fatalf("no file %s", pattern)
	}
	data, err := os.ReadFile(files[0])
	require.NoError(t, err)
	for i := range 20 {
		data[len(data)/2+i] ^= 0xff
	}
	require.NoError(t, os.WriteFile(files[0], data, 0o600))
	return files[0]
}

// A directory that cannot be loaded is refused, with the reason.
func TestRefusedDirectories(t *testing.T) {
	testmode.OnlyFull(t)
	fill := func(db *leveldb.DB) {
		for i := range 200 {
			require.NoError(t, db.Put(fmt.Appendf(nil, "%03d", i), make([]byte, 1000), nil))
		}
	}
	tables := &opt.Options{WriteBuffer: 10_000, Compression: opt.NoCompression}
	for name, test := range map[string]struct {
		make func(t *testing.T, db *skiff.DB) (dir string)
		kind error
		text string
	}{
		"missing": {func(t *testing.T, _ *skiff.DB) string { return filepath.Join(t.TempDir(), "db") }, fs.ErrNotExist, "no such file"},
		"a file": {func(t *testing.T, _ *skiff.DB) string {
			file := filepath.Join(t.TempDir(), "db")
			require.NoError(t, os.WriteFile(file, nil, 0o600))
			return file
		}, importleveldb.ErrNotPlain, "it is a file"},
		"empty":       {func(t *testing.T, _ *skiff.DB) string { return t.TempDir() }, importleveldb.ErrNotPlain, "no file CURRENT"},
		"other files": {func(t *testing.T, _ *skiff.DB) string { return "." }, importleveldb.ErrNotPlain, "no file CURRENT"},
		"in use": {func(t *testing.T, _ *skiff.DB) string {
			dir := t.TempDir()
			db, err := leveldb.OpenFile(dir, nil)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			return dir
		}, skiff.ErrInUse, "stop it first"},
		"another order": {func(t *testing.T, _ *skiff.DB) string {
			return directory(t, &opt.Options{Comparer: backwards{comparer.DefaultComparer}}, fill)
		}, importleveldb.ErrNotPlain, "backwards"},
		"a damaged table": {func(t *testing.T, _ *skiff.DB) string {
			dir := directory(t, tables, fill)
			damage(t, dir, "*.ldb")
			return dir
		}, skiff.ErrCorrupt, ".ldb: "},
		"a missing table": {func(t *testing.T, _ *skiff.DB) string {
			dir := directory(t, tables, fill)
			require.NoError(t, os.Remove(damage(t, dir, "*.ldb")))
			return dir
		}, skiff.ErrCorrupt, ".ldb: "},
		"a damaged journal": {func(t *testing.T, _ *skiff.DB) string {
			dir := directory(t, nil, fill)
			damage(t, dir, "*.log")
			return dir
		}, skiff.ErrCorrupt, ".log: "},
		"a damaged manifest": {func(t *testing.T, _ *skiff.DB) string {
			dir := directory(t, tables, fill)
			damage(t, dir, "MANIFEST-*")
			return dir
		}, skiff.ErrCorrupt, "MANIFEST-"},
		"no entry point": {func(t *testing.T, _ *skiff.DB) string {
			dir := directory(t, tables, fill)
			require.NoError(t, os.Remove(filepath.Join(dir, "CURRENT")))
			return dir
		}, skiff.ErrCorrupt, "entry point"},
		"a long key": {func(t *testing.T, _ *skiff.DB) string {
			return directory(t, nil, func(db *leveldb.DB) {
				require.NoError(t, db.Put([]byte(strings.Repeat("long", 20_000)), nil, nil))
			})
		}, skiff.ErrTooLarge, `key "longlong`},
		"a large value": {func(t *testing.T, _ *skiff.DB) string {
			return directory(t, nil, func(db *leveldb.DB) {
				require.NoError(t, db.Put([]byte("a/b"), make([]byte, 9<<20), nil))
			})
		}, skiff.ErrTooLarge, `key "a/b": its value has 9437184 bytes, and the cluster's limit is 8388608 (MaxValueSize)`},
		"the copy of a mirror": {func(t *testing.T, db *skiff.DB) string {
			return directory(t, nil, func(to *leveldb.DB) {
				require.NoError(t, mirror.Run(t.Context(), db, mirror.LevelDB(to), mirror.Options{Once: true}))
			})
		}, importleveldb.ErrNotPlain, "skiff mirror promote --to-dir"},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T) {
				db := skifftest.New(t, 1).Client()
				dir := test.make(t, db)
				_, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
				if !errors.Is(err, test.kind) || !strings.Contains(fmt.Sprint(err), test.text) {
					t.Errorf("got %v, want %v with %q in it", err, test.kind, test.text)
				}
			})
		})
	}
}

// The data of a node is refused, while it runs and afterwards.
func TestDataOfNode(t *testing.T) {
	db := skifftest.New(t, 1).Client()
	dir := t.TempDir()
	node, err := skiff.New("127.0.0.1:9163", skiff.Options{Dir: dir, Transport: skifftest.New(t, 1).Transport("other")})
	require.NoError(t, err)
	require.NoError(t, node.Start(t.Context()))
	require.NoError(t, node.WaitReady(t.Context()))
	require.NoError(t, node.DB().Put([]byte("a"), nil, nil))

	refused := func(dir string, kind error) {
		t.Helper()
		if _, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{}); !errors.Is(err, kind) ||
			kind == importleveldb.ErrNotPlain && !strings.Contains(err.Error(), "skiff backup") {
			t.Errorf("%s: got %v, want %v (ErrNotPlain must mention skiff backup)", dir, err, kind)
		}
	}

	states, err := filepath.Glob(filepath.Join(dir, "state", "state-*"))
	if err != nil || len(states) != 1 {
		t.Fatalf("the states are %q, %v, want exactly 1", states, err)
	}
	refused(dir, importleveldb.ErrNotPlain)
	refused(states[0], skiff.ErrInUse)

	require.NoError(t, node.Stop(t.Context()))
	refused(dir, importleveldb.ErrNotPlain)
	refused(states[0], importleveldb.ErrNotPlain)
}

// writerDir is the environment variable that passes the directory to TestKilledWriter's child
// process.
const writerDir = "TAKEIN_WRITER_DIR"

// TestWriter writes until it is killed. It runs only as the child process of TestKilledWriter.
func TestWriter(t *testing.T) {
	dir := os.Getenv(writerDir)
	if dir == "" {
		t.Skip("only as a process of TestKilledWriter")
	}
	db, err := leveldb.OpenFile(dir, &opt.Options{WriteBuffer: 100_000})
	require.NoError(t, err)
	for i := 0; ; i++ {
		require.NoError(t, db.Put(fmt.Appendf(nil, "%08d", i), make([]byte, 100), nil))
		fmt.Println(i)
	}
}

// While another process writes, the directory is in use. After that process is killed, all its
// writes are loaded.
func TestKilledWriter(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "db")
	writer := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^TestWriter$")
	writer.Env = append(os.Environ(), writerDir+"="+dir)
	out, err := writer.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, writer.Start())

	written := 0
	lines := bufio.NewScanner(out)
	for written < 5000 && lines.Scan() {
		_, _ = fmt.Sscan(lines.Text(), &written)
	}

	db := skifftest.New(t, 1).Client()
	if _, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{}); !errors.Is(err, skiff.ErrInUse) {
		t.Errorf("while the writer runs: got %v, want ErrInUse", err)
	}

	require.NoError(t, writer.Process.Kill())
	for lines.Scan() {
		_, _ = fmt.Sscan(lines.Text(), &written)
	}
	_ = writer.Wait()

	p, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
	require.NoError(t, err)
	if got := len(pairs(t, db.NewIterator(nil, nil))); got < written+1 || p.Keys != int64(got) {
		t.Errorf("%d keys are loaded and %d reported, want equal numbers, and at least the %d written",
			got, p.Keys, written+1)
	}
}

// slowTables is a storage that blocks the creation of tables until released is closed.
type slowTables struct {
	storage.Storage
	released chan struct{}
}

func (s *slowTables) Create(fd storage.FileDesc) (storage.Writer, error) {
	if fd.Type == storage.TypeTable {
		<-s.released
	}
	return s.Storage.Create(fd)
}

// A crash while goleveldb writes a table leaves two journals. Both are loaded.
func TestTwoJournals(t *testing.T) {
	dir, left := t.TempDir(), filepath.Join(t.TempDir(), "left")
	files, err := storage.OpenFile(dir, false)
	require.NoError(t, err)
	slow := &slowTables{files, make(chan struct{})}
	db, err := leveldb.Open(slow, &opt.Options{WriteBuffer: 10_000})
	require.NoError(t, err)

	want := map[string]string{}
	for journals := 0; journals < 2; {
		key, value := fmt.Sprint(len(want)), string(make([]byte, 1000))
		require.NoError(t, db.Put([]byte(key), []byte(value), nil))
		want[key] = value
		found, err := filepath.Glob(filepath.Join(dir, "*.log"))
		require.NoError(t, err)
		journals = len(found)
	}

	require.NoError(t, os.CopyFS(left, os.DirFS(dir)))
	close(slow.released)
	require.NoError(t, errors.Join(db.Close(), files.Close()))

	bubble(t, func(t *testing.T) {
		db := skifftest.New(t, 1).Client()
		_, err := importleveldb.Load(t.Context(), db, left, importleveldb.Options{})
		require.NoError(t, err)
		wantPairs(t, db, want)
	})
}

// A directory without a LOCK file can be loaded.
func TestMissingLock(t *testing.T) {
	bubble(t, func(t *testing.T) {
		dir := directory(t, nil, func(db *leveldb.DB) { put(t, db, map[string]string{"a": "1"}) })
		require.NoError(t, os.Remove(filepath.Join(dir, "LOCK")))
		db := skifftest.New(t, 1).Client()
		_, err := importleveldb.Load(t.Context(), db, dir, importleveldb.Options{})
		require.NoError(t, err)
		wantPairs(t, db, map[string]string{"a": "1"})
	})
}
