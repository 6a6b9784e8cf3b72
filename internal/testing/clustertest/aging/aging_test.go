package aging_test

import (
	"cmp"
	"io/fs"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

const (
	scale       = 128 // goleveldb's sizes are Skiff's defaults divided by this
	tableSize   = 8 << 20 / scale
	maxManifest = 16 << 10
	logBytes    = 256 << 10 // TrailingBytes and SnapshotBytes
	// tableSlack is the constant in the bound on the tables: levels 0 and 1, and garbage that is not
	// worth a compaction. Each of the 8 tables in level 0 holds a write buffer and a batch.
	tableSlack = (8*5/2 + 4 + 4) * tableSize
	// ioSlack is the constant in the bounds on I/O. It covers the system keys of rows without payload.
	ioSlack = 2 << 20
	// measurements is how often a round is measured.
	measurements = 4
)

// With constant live data, nothing grows with age: the last of three equal rounds takes no more
// than the one before, within the tolerances of allowed. Nor is that bought with more I/O than the
// row allows. The rows run one at a time, because they share the heap.
func TestAging(t *testing.T) {
	for _, w := range workloads() {
		t.Run(w.name, func(t *testing.T) {
			testmode.OnlyFull(t)
			if !w.quick {
				testmode.OnlyDeep(t)
			}
			clustertest.Bubble(t, func(t *testing.T) {
				c := newCluster(t, w)
				step := w.start(c)

				var rounds [3]usage
				before := c.measureIO()
				for i := range rounds {
					rounds[i] = c.runRound(step, i*w.steps, w.steps)
				}

				for _, name := range slices.Sorted(maps.Keys(rounds[2])) {
					t.Logf("%-24s %10d %10d %10d", name, rounds[0][name], rounds[1][name], rounds[2][name])
					if got, want := rounds[2][name], max(c.allowed(name, rounds[1]), c.peaks[name]); got > want {
						t.Errorf("%s grows with age: got %d in the last round, want at most %d", name, got, want)
					}
				}
				c.checkIO(before, w.io, len(rounds)*w.steps)
			})
		})
	}
}

// usage holds bytes and counts by name. For a node's files and keys, it has the highest among the nodes.
type usage map[string]int64

func (u usage) raiseTo(other usage) {
	for name, n := range other {
		u[name] = max(u[name], n)
	}
}

// allowed returns the most that a round may use after the round before.
func (c *cluster) allowed(name string, before usage) int64 {
	n := before[name]
	switch name {
	case "tables": // a round need not be measured at the peak of its garbage
		return min(n+before["live data"]/2, before["live data"]*5/2) + tableSlack
	case "live data", "other files": // the latter include the journal
		return n + n/4 + 2*tableSize
	case "heap":
		return n + n/20 + c.heapSlack
	case "goroutines":
		return n + n/10 + 8

	// These have limits that three rounds need not reach.
	case "manifest":
		return max(2*maxManifest, before["tables"]/tableSize*400) // or twice a summary of each table
	case "log":
		if c.logStore == skiff.LogStoreBolt {
			return 16 * logBytes // bbolt doubles its file, and reuses free pages
		}
		return 2*logBytes + 2*64<<20 // and two segments
	case "outbox":
		return 24 << 20 // its threshold for a compaction, and two write buffers
	case "keys in admitted/":
		return int64(len(c.Addrs))
	case "keys in noeffect/":
		return statemachine.HistoryLength
	case "keys in written/": // 32 more each time the age doubles
		return n + 32
	}
	return n + n/4 + 8 // keys; steady growth would add a half
}

// cluster is a cluster with small tables, on the real file system.
type cluster struct {
	*clustertest.Cluster
	t      *testing.T
	db     *skiff.DB
	random *rand.ChaCha8
	remote *cluster // the other end of a link or mirror, if any
	outbox string   // the directory of an outbox, if any

	logStore  skiff.LogStore
	heapSlack int64 // bytes by which the heap may grow in a round, beyond 5%
	peaks     usage // limits of the workload that the measurements of a round need not reach
}

func newCluster(t *testing.T, w workload) *cluster {
	c := clustertest.New(t, max(w.nodes, 1), func(o *skiff.Options) {
		o.HeartbeatTimeout, o.LogStore = 5*time.Second, w.logStore
		o.TrailingLogs, o.SnapshotThreshold, o.TrailingBytes, o.SnapshotBytes = 64, 64, logBytes, logBytes
		o.StateOptions = storage.Defaults()
		o.StateOptions.WriteBuffer /= scale
		o.StateOptions.CompactionTableSize /= scale
		o.StateOptions.CompactionTotalSize /= scale
		o.StateOptions.BlockSize = cmp.Or(w.blockSize, o.StateOptions.BlockSize)
		o.StateOptions.CompactionTotalSizeMultiplierPerLevel = storage.DefaultLevelMultipliers()
		o.StateOptions.MaxManifestFileSize = maxManifest
		o.BlockCache = 4 * tableSize
	})
	return &cluster{Cluster: c, t: t, db: c.Node(0).DB(), random: rand.NewChaCha8([32]byte{}), logStore: w.logStore, heapSlack: 1 << 20}
}

// runRound returns the highest of each measurement, but the fewest goroutines. Periodic jobs, such as
// a link's cleanup of tombstones, start dozens for a moment. A leak raises the lowest count too.
func (c *cluster) runRound(step func(i int), first, steps int) usage {
	round, goroutines := usage{}, int64(math.MaxInt64)
	for i := range steps {
		step(first + i)
		time.Sleep(time.Second)
		if (i+1)%(steps/measurements) == 0 {
			now := c.measure()
			round.raiseTo(now)
			goroutines = min(goroutines, now["goroutines"])
		}
	}
	round["goroutines"] = goroutines
	return round
}

func (c *cluster) measure() usage {
	synctest.Wait()
	runtime.GC()
	runtime.GC() // empties the sync.Pools
	var memory runtime.MemStats
	runtime.ReadMemStats(&memory)
	u := usage{"heap": int64(memory.HeapAlloc), "goroutines": int64(runtime.NumGoroutine())}
	for site := c; site != nil; site = site.remote {
		for _, i := range site.Running() {
			u.raiseTo(measureFiles(c.t, site.DirOf(i)))
			u.raiseTo(measureKeys(c.t, site.DirOf(i)))
		}
	}
	if c.outbox != "" {
		for _, size := range measureFiles(c.t, c.outbox) {
			u["outbox"] += size
		}
	}
	time.Sleep(2 * time.Second) // a goroutine of each database in measureKeys outlives its Close
	return u
}

// measureIO returns the bytes that the state stores have written and read so far.
func (c *cluster) measureIO() usage {
	u := usage{}
	for site := c; site != nil; site = site.remote {
		for _, i := range site.Running() {
			var stats leveldb.DBStats
			require.NoError(c.t, site.Node(i).DB().Stats(&stats))
			u.raiseTo(usage{"written": int64(stats.IOWrite), "read": int64(stats.IORead)})
		}
	}
	return u
}

// checkIO checks the I/O of a number of steps, since measureIO returned before.
func (c *cluster) checkIO(before usage, limit ioLimit, steps int) {
	after, payload := c.measureIO(), float64(steps*limit.stepBytes)
	for name, perByte := range map[string]float64{"written": limit.written, "read": limit.read} {
		got := float64(after[name] - before[name])
		c.t.Logf("%-24s %10.0f bytes for %.0f", name, got, payload)
		if want := perByte*payload + ioSlack; got > want {
			c.t.Errorf("got %.0f bytes %s for a payload of %.0f, want at most %v per byte plus %d", got, name, payload, perByte, ioSlack)
		}
	}
}

func measureFiles(t *testing.T, dir string) usage {
	u := usage{}
	require.NoError(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		info, err := entry.Info()
		switch name := entry.Name(); {
		case err != nil:
		case strings.HasSuffix(name, ".ldb"):
			u["tables"] += info.Size()
		case strings.HasPrefix(name, "MANIFEST-"):
			u["manifest"] += info.Size()
		case strings.HasPrefix(name, "LOG"): // goleveldb keeps two of 1 MiB
			u["other files"] += max(info.Size()-1<<20, 0)
		case strings.HasPrefix(path, "raft") || strings.HasPrefix(path, "log"):
			u["log"] += info.Size()
		default:
			u["other files"] += info.Size()
		}
		return err
	}))
	return u
}

// measureKeys counts the keys per key space in a copy of an idle node's state store.
func measureKeys(t *testing.T, dir string) usage {
	current, err := os.ReadFile(filepath.Join(dir, "state", storage.CurrentFile))
	require.NoError(t, err)
	copied := dir + ".copy"
	defer os.RemoveAll(copied)
	require.NoError(t, os.CopyFS(copied, os.DirFS(filepath.Join(dir, "state", string(current)))))
	db, err := leveldb.OpenFile(copied, &opt.Options{NoSync: true})
	require.NoError(t, err)
	defer db.Close()
	u := usage{}
	it := db.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		u["keys in "+spaceOf(it.Key())]++
		u["live data"] += int64(len(it.Key()) + len(it.Value()))
	}
	require.NoError(t, it.Error())
	return u
}

var systemPrefix = regexp.MustCompile(`^[a-z]+/`)

func spaceOf(key []byte) string {
	switch {
	case keyspace.Users.Has(key):
		return "the user's space"
	case !keyspace.IsSystem(key): // an extension, after the length of its name
		return string(key[2 : 2+key[1]])
	case systemPrefix.Match(key[1:]):
		return string(systemPrefix.Find(key[1:]))
	}
	return "the system's space"
}
