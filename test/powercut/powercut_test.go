package powercut

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/loopdisk"
)

// The flushes per disk among which a cut is chosen. The first three are about what that step takes.
// Within loadFlushes, a node compacts and truncates its log several times.
const (
	startFlushes   = 70
	recoverFlushes = 50
	restoreFlushes = 180
	loadFlushes    = 400
)

// maxCutsPerSite is how many cuts a set of disks gets before it is replaced by an empty one.
const maxCutsPerSite = 12

var scenarios = []struct {
	name     string
	machines int
	prepare  func(*site)
}{
	{"three nodes", 3, func(*site) {}},
	{"one node", 1, func(*site) {}},
	{"outbox", 1, func(s *site) { s.next.Outbox = filepath.Join(s.rack.Dirs()[0], "outbox", "events") }},
	{"recover", 1, func(s *site) { s.killUnderLoad(); s.next.Recover = true }},
	{"restore", 1, prepareRestore},
	{"join", 3, prepareJoin},
	{"backlog", 3, func(s *site) { s.next.Backlog = true }},
	{"bolt", 1, func(s *site) { s.next.Store = skiff.LogStoreBolt }},
}

// prepareRestore backs up a node with some data.
func prepareRestore(s *site) {
	source := s.with(40)
	source.Dirs, source.BackupTo = []string{s.t.TempDir()}, filepath.Join(s.t.TempDir(), "backup")
	require.NoError(s.t, s.runToEnd(source))
	s.next.RestoreFrom = source.BackupTo
}

// prepareJoin lets the first node write alone, so that the others need a snapshot transfer.
func prepareJoin(s *site) {
	alone := s.with(40)
	alone.Dirs = alone.Dirs[:1]
	require.NoError(s.t, s.runToEnd(alone))
	s.next.Join = true
}

func onEachFileSystem(t *testing.T, test func(*testing.T, loopdisk.FileSystem)) {
	if *cutsFlag <= 0 {
		t.Skip("takes long, and runs with -powercut.cuts")
	}
	for _, system := range []loopdisk.FileSystem{loopdisk.Ext4, loopdisk.XFS, loopdisk.Btrfs} {
		t.Run(system.Name, func(t *testing.T) { test(t, system) })
	}
}

// All machines lose power at once, repeatedly. After each cut their directories pass "skiff check",
// they start, and they have exactly the acknowledged writes, except for those in flight.
func TestPowerCuts(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, system loopdisk.FileSystem) {
		perSite := min(max(*cutsFlag/len(scenarios), 1), maxCutsPerSite) // rounded down, to reach each scenario
		for i, left := 0, *cutsFlag; left > 0; i, left = i+1, left-perSite {
			scenario, cuts := scenarios[i%len(scenarios)], min(perSite, left)
			t.Run(fmt.Sprint(i, " ", scenario.name), func(t *testing.T) {
				s := newSite(t, system, scenario.machines)
				scenario.prepare(s)
				for cut := range cuts {
					s.cut(cut)
				}
				require.NoError(t, s.verify())
			})
		}
	})
}

// cut makes the site's nth cut, counted from 0. The first ones hit each attempt of a recovery or a
// restore, the first start, and the first writes. Later ones are of a random kind.
func (s *site) cut(n int) {
	switch kind := s.random.IntN(8); {
	case s.next.Recover:
		s.cutAtFlush(recoverFlushes, fromStart)
	case s.next.RestoreFrom != "":
		s.cutAtFlush(restoreFlushes, fromStart)
	case s.next.Backlog: // without a backlog, this runs into bootTimeout, and fails
		s.cutAtFlush(loadFlushes, func(r report) bool { return r.Replayed })
	case n == 0:
		s.cutAtFlush(startFlushes, fromStart)
	case n == 1, kind < 4:
		s.cutAtFlush(loadFlushes, fromFirstWrite)
	case kind == 4:
		s.cutAfterStop()
	case kind == 5:
		s.cutAtFlush(startFlushes, fromStart)
	default: // the start reads what the killed process has not synced
		s.killUnderLoad()
		s.cutAtFlush(startFlushes, fromStart)
	}
}

// This checks that TestPowerCuts can fail: on a disk that ignores flushes, it finds lost writes.
func TestPowerCutOnLyingDisk(t *testing.T) {
	onEachFileSystem(t, func(t *testing.T, system loopdisk.FileSystem) {
		s := newSite(t, system, 1)
		require.NoError(t, s.runToEnd(s.with(10)))
		s.rack.IgnoreFlushes()
		s.cutAfterStop()
		if err := s.verify(); err == nil || !strings.Contains(err.Error(), "has lost writes") {
			t.Errorf("got %v, want lost writes", err)
		}
	})
}
