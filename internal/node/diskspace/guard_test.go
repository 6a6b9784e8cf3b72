package diskspace

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/base/syncutil"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
)

const mib = 1 << 20

var (
	roomy     = &Report{Free: 1000 * mib, Reserve: 100 * mib}
	full      = &Report{Free: 90 * mib, Reserve: 100 * mib}
	noReserve = &Report{}
	down      *Report
)

// disks is a Guard with fake voters.
type disks struct {
	*Guard
	mu      sync.Mutex
	reports map[string]*Report
	asked   int
}

func newDisks(t *testing.T, reports ...*Report) *disks {
	d, tasks := &disks{reports: map[string]*Report{}}, new(syncutil.Group)
	for i, r := range reports {
		d.reports[string(rune('a'+i))] = r
	}
	voters := slices.Collect(maps.Keys(d.reports))
	t.Cleanup(tasks.Wait)
	d.Guard = NewGuard(Config{Tasks: tasks, Voters: func() []string { return voters }, Ask: func(voter string) (Report, error) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.asked++
		if d.reports[voter] == down {
			return Report{}, errs.ErrUnreachable
		}
		return *d.reports[voter], nil
	}})
	return d
}

func (d *disks) set(r Report) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for voter := range d.reports {
		d.reports[voter] = &r
	}
}

// put requests admission for a command that adds data, and waits for the resulting polls to finish.
func (d *disks) put(t *testing.T, size int) error {
	defer synctest.Wait()
	return d.Admit(t.Context(), size, func() Cost { return DataCost })
}

// A refusal advises deleting keys only if a deletion would be admitted.
func TestAdviceFitsTheFreeSpace(t *testing.T) {
	deletion := Cost{writes: true}
	for _, test := range []struct {
		name       string
		free       int64
		size       int
		cost       Cost
		wantDelete bool
	}{
		{"a put below the reserve", 50 * mib, 100, DataCost, true},
		{"a bulk deletion without room for a compaction", 15 * mib, bulkSize, deletion, true},
		{"a put at zero", 0, 100, DataCost, false},
		{"a deletion at zero", 0, 100, deletion, false},
		{"a bulk deletion at zero", 0, bulkSize, deletion, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			report := Report{Free: test.free, Reserve: 100 * mib, Floor: 10 * mib, Compaction: 10 * mib}
			err := newDisks(t, &report).Admit(t.Context(), test.size, func() Cost { return test.cost })
			if !errors.Is(err, errs.ErrNoSpace) {
				t.Fatalf("%s: got %v, want ErrNoSpace", test.name, err)
			}
			for _, advice := range []string{err.Error(), report.Remedies()} {
				if strings.Contains(advice, "delete ") != test.wantDelete {
					t.Errorf("%s: got %q, want advice to delete keys: %v", test.name, advice, test.wantDelete)
				}
			}
		})
	}
}

func TestMajorityNeedsSpace(t *testing.T) {
	for name, test := range map[string]struct {
		voters  []*Report
		refuses bool
	}{
		"all have space":              {[]*Report{roomy, roomy, roomy}, false},
		"one is full":                 {[]*Report{full, roomy, roomy}, false},
		"two are full":                {[]*Report{roomy, full, full}, true},
		"one is full, one is down":    {[]*Report{roomy, full, down}, true},
		"two are down":                {[]*Report{roomy, down, down}, false},
		"no reserve":                  {[]*Report{full, noReserve, noReserve}, false},
		"the only voter is full":      {[]*Report{full}, true},
		"one of two voters is full":   {[]*Report{roomy, full}, true},
		"two of five voters are full": {[]*Report{roomy, roomy, roomy, full, full}, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDisks(t, test.voters...)
				_ = d.put(t, 1) // the first poll
				if err := d.put(t, 1); errors.Is(err, errs.ErrNoSpace) != test.refuses {
					t.Errorf("put: got %v, want ErrNoSpace: %v", err, test.refuses)
				}
				if err := d.Admit(t.Context(), 1, func() Cost { return Cost{writes: true} }); err != nil {
					t.Errorf("delete: %v", err)
				}
			})
		})
	}
}

// No time passes in this test, so only the polls that are triggered by logged bytes can stop the
// writer.
func TestFastWriterStopsAtTheReserve(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisks(t, roomy, roomy, roomy)
		disk := *roomy
		var err error
		for ; err == nil && disk.Free > 0; err = d.put(t, mib) {
			disk.Free -= 5 * mib // more than the guard expects
			d.set(disk)
		}
		if disk.Free < 90*mib || disk.Free > 110*mib || !strings.Contains(err.Error(), "a reserve of 100 MiB") {
			t.Errorf("the writer stopped at %v with %v, want 90 to 110 MiB free, and 'a reserve of 100 MiB'", disk, err)
		}
	})
}

func TestFirstWriteAfterSpaceWasFreedSucceeds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisks(t, full, full, full)
		if _, err := d.put(t, 1), d.put(t, 1); err == nil {
			t.Fatal("not refused")
		}
		d.set(*roomy)
		time.Sleep(pollInterval)
		if err := d.put(t, 1); err != nil {
			t.Error(err)
		}
	})
}

func TestVotersAreAskedOnceASecondWhileWriting(t *testing.T) {
	for _, disk := range []*Report{roomy, full, noReserve, down} {
		synctest.Test(t, func(t *testing.T) {
			d := newDisks(t, disk)
			for range 1000 {
				_ = d.put(t, 100)
				time.Sleep(10 * time.Millisecond)
			}
			time.Sleep(time.Hour)
			if d.asked != 10 { // once per pollInterval during the 10 s of writes, and never afterwards
				t.Errorf("%v: asked %d times, want 10", disk, d.asked)
			}
		})
	}
}

func costOf(ops ...command.Op) Cost {
	return CostOf(&command.Command{Writes: []command.Write{{}, {Ops: ops}}}, func(name []byte) (int, bool) {
		return 100, strings.HasSuffix(string(name), "exists")
	})
}

func put(extension, key string, size int) command.Op {
	return command.Op{Key: keyspace.Extension(extension).Name([]byte(key)), Value: make([]byte, size)}
}

func TestCostOf(t *testing.T) {
	const data = -1
	user := keyspace.Users.Name([]byte("k"))
	for name, test := range map[string]struct {
		ops    []command.Op
		growth int64
	}{
		"a deletion":             {[]command.Op{{Kind: command.OpDelete, Key: user}}, 0},
		"a deletion and a put":   {[]command.Op{{Kind: command.OpDelete, Key: user}, {Key: user}}, data},
		"an append":              {[]command.Op{{Kind: command.OpAppend, Key: user}}, data},
		"another extension":      {[]command.Op{put("mine", "k", 1)}, data},
		"a link's record":        {[]command.Op{put("link", "record/k", 1)}, data},
		"a link's conflict":      {[]command.Op{put("link", "conflict/k", 1)}, data},
		"a large control record": {[]command.Op{put("mirror", "exists", maxControlRecord)}, data},
		"a new control record":   {[]command.Op{put("link", "partner/a", 10)}, 6 + 9 + 10},
		"a record that shrinks":  {[]command.Op{put("mirror", "exists", 90)}, 0},
		"a record that grows":    {[]command.Op{put("mirror", "exists", 130)}, 30},
		"an append to a lock key": {
			[]command.Op{{Kind: command.OpAppend, Key: put("user/lock", "exists", 0).Key}}, 11 + 6 + command.SuffixLen,
		},
	} {
		cost, growth := costOf(test.ops...), int64(0)
		for _, bytes := range cost.growth {
			growth += bytes
		}
		if cost.data {
			growth = data
		}
		if growth != test.growth || !cost.writes {
			t.Errorf("%s: got the growth %d from %+v, want %d, and writes = true", name, growth, cost, test.growth)
		}
	}
}

// flood writes new control records until a write is rejected, and returns the bytes written.
func (d *disks) flood(t *testing.T, extension string) (bytes int) {
	for ; bytes < 100*mib && d.write(t, put(extension, "k", 1000)) == nil; bytes += 1000 {
	}
	return bytes
}

func (d *disks) write(t *testing.T, op command.Op) error {
	defer synctest.Wait()
	return d.Admit(t.Context(), len(op.Key)+len(op.Value), func() Cost { return costOf(op) })
}

func TestControlRecordsHaveABudget(t *testing.T) {
	for _, test := range []struct {
		free    int64
		renewed bool
	}{
		{free: 90 * mib, renewed: true},
		{free: 40 * mib, renewed: false},
	} {
		synctest.Test(t, func(t *testing.T) {
			d := newDisks(t, &Report{Free: test.free, Reserve: 100 * mib, Floor: mib})
			_ = d.put(t, 1) // the first poll
			if bytes := d.flood(t, "user/lock"); bytes < controlBudget*9/10 || bytes > controlBudget {
				t.Errorf("%d bytes were admitted, want %d to %d", bytes, controlBudget*9/10, controlBudget)
			}
			if err := errors.Join(d.write(t, put("user/lock", "exists", 100)), d.write(t, put("mirrors", "new", 100))); err != nil {
				t.Errorf("an overwrite, and another prefix: %v", err)
			}
			time.Sleep(time.Minute)
			renewed := d.flood(t, "user/lock") > 0
			if renewed != test.renewed {
				t.Errorf("with %d MiB free, the budget is renewed: %v, want %v", test.free/mib, renewed, test.renewed)
			}
		})
	}
}

func TestDeletionsAreRefusedAtTheFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := Report{Free: 20 * mib, Reserve: 100 * mib, Floor: 2 * mib, Compaction: 30 * mib}
		d := newDisks(t, &disk)
		_ = d.put(t, 1) // the first poll
		remove := func(size int) error {
			return d.Admit(t.Context(), size, func() Cost { return Cost{writes: true} })
		}

		if small, bulk := remove(100), remove(mib); small != nil || !errors.Is(bulk, errs.ErrNoSpace) {
			t.Errorf("without room for a compaction: got %v, and in bulk %v; want nil and ErrNoSpace", small, bulk)
		}

		d.set(Report{Free: mib, Reserve: 100 * mib, Floor: 2 * mib})
		time.Sleep(pollInterval)
		_ = d.put(t, 1)
		begun := time.Now()
		if err := remove(100); !errors.Is(err, errs.ErrNoSpace) || time.Since(begun) > maxWait {
			t.Errorf("below the floor: got %v after %v, want ErrNoSpace within %v", err, time.Since(begun), maxWait)
		}

		d.set(disk)
		time.Sleep(pollInterval)
		if err := remove(100); err != nil {
			t.Errorf("after space was freed: %v", err)
		}
	})
}

func TestNodesOnOneFileSystemAddUpTheirReserves(t *testing.T) {
	a, b, elsewhere := NewShare(t.TempDir()), NewShare(t.TempDir()), NewShare("")
	defer a.Close()
	if !a.known {
		t.Skip("file systems are not known here")
	}
	own := Report{Free: 1000, Reserve: 100, Floor: 10, Compaction: 1}
	const floorWhenFull = 3
	b.Total(own, floorWhenFull)
	elsewhere.Total(own, floorWhenFull)
	if got, want := a.Total(own, floorWhenFull), (Report{Free: 1000, Reserve: 200, Floor: 13, Compaction: 2, Others: 1}); got != want {
		t.Errorf("%+v, want %+v", got, want)
	}
	b.Close()
	b.Total(own, floorWhenFull)
	if got := a.Total(own, floorWhenFull); got != own {
		t.Errorf("after the other node has stopped: got %+v, want %+v", got, own)
	}
}

// Stale reports from before an idle period must not cause the first write after it to be rejected.
func TestVoterThatWasDownIsAskedAgain(t *testing.T) {
	for name, third := range map[string]*Report{"the third is down": down, "the third is full": full} {
		synctest.Test(t, func(t *testing.T) {
			d := newDisks(t, roomy, roomy, roomy)
			put := func(b, c *Report) error {
				d.mu.Lock()
				d.reports["b"], d.reports["c"] = b, c
				d.mu.Unlock()
				defer time.Sleep(2 * pollInterval)
				return d.Admit(t.Context(), 10*mib, func() Cost { return DataCost })
			}
			_ = put(roomy, roomy)
			for range 100 { // overwrites, which fill no disk
				_ = put(roomy, third)
			}
			_ = put(down, third)
			if err := put(roomy, third); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		})
	}
}
