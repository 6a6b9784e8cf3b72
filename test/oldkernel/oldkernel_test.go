package oldkernel

import (
	"slices"
	"strconv"
	"testing"

	"github.com/skiffdb/skiff/test/process"
	"github.com/skiffdb/skiff/test/released"
)

var (
	xfs             = fileSystem{kind: "xfs"}
	noJournal       = fileSystem{kind: "ext4", features: "^has_journal"}
	externalJournal = fileSystem{kind: "ext4", features: "^has_journal", externalJournal: true}
)

func internalJournal(mode string) fileSystem {
	return fileSystem{kind: "ext4", features: "has_journal", options: "data=" + mode}
}

func TestAcknowledgedPutsSurviveAReset(t *testing.T) {
	needKernel(t)
	initramfs := buildInitramfs(t, buildCurrentGuest)
	for _, c := range []struct {
		name   string
		system fileSystem
		flags  []string
	}{
		{name: "ext4 ordered", system: internalJournal("ordered")},
		{name: "ext4 writeback", system: internalJournal("writeback")},
		{name: "ext4 journal", system: internalJournal("journal")},
		{name: "XFS", system: xfs},
		{name: "bbolt on ext4", system: internalJournal("ordered"), flags: []string{"-store=bolt-log"}},
		{name: "bbolt on XFS", system: xfs, flags: []string{"-store=bolt-log"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			m := newVM(t, initramfs, c.system)
			if flushed := m.run("put", c.flags...); flushed != writes {
				t.Errorf("%d puts were acknowledged without a flush", writes-flushed)
			}
			if kept := m.run("get", c.flags...); kept != writes {
				t.Errorf("%d acknowledged puts are lost", writes-kept)
			}
		})
	}
}

// coarseClock gives the worst timing, together with -hold-clock: all writes share a timestamp. An
// emulated CPU is too slow for two writes per tick, but small inodes store whole seconds.
func coarseClock(system fileSystem) fileSystem {
	system.inodeSize = 128
	return system
}

// flushesPerWrite lists the guest's stores. bbolt needs one flush before its meta page, and one after.
var flushesPerWrite = map[string]int{
	"log":       1,
	"bolt-log":  2,
	"votes":     2,
	"segments":  2,
	"outbox":    1,
	"goleveldb": 1,
	"identity":  1,
}

// writeAndReset makes the writes to a store, and counts those that were flushed, and those that a
// reset has kept.
func writeAndReset(m *vm, store string, flushes int) (flushed, kept int) {
	flags := []string{"-hold-clock", "-store=" + store, "-flushes=" + strconv.Itoa(flushes)}
	flushed = m.run("put", flags...)
	m.checkFileSystem()
	return flushed, m.run("get", flags...)
}

func TestEveryStoreSurvivesWithoutAJournal(t *testing.T) {
	needKernel(t)
	initramfs := buildInitramfs(t, buildCurrentGuest)
	for store, flushes := range flushesPerWrite {
		t.Run(store, func(t *testing.T) {
			flushed, kept := writeAndReset(newVM(t, initramfs, coarseClock(noJournal)), store, flushes)
			if flushed != writes || kept != writes {
				t.Errorf("%d writes were flushed and %d were kept, want %d", flushed, kept, writes)
			}
		})
	}
}

// The virtual disk loses nothing that it has received, so only the flushes can show this bug.
func TestEveryStoreFlushesWithAnExternalJournal(t *testing.T) {
	needKernel(t)
	initramfs := buildInitramfs(t, buildCurrentGuest)
	for store := range flushesPerWrite {
		t.Run(store, func(t *testing.T) {
			if flushed := newVM(t, initramfs, externalJournal).run("put", "-store="+store); flushed != writes {
				t.Errorf("%d writes were acknowledged without a flush", writes-flushed)
			}
		})
	}
}

// This checks that the two tests above can fail: 0.19.0 has no workarounds.
func TestLossesAreFound(t *testing.T) {
	needKernel(t)
	i := slices.IndexFunc(released.States, func(s released.State) bool { return s.Name == "0.19.0" })
	sources := released.Sources(t, released.States[i])
	initramfs := buildInitramfs(t, func(path string) error { return process.BuildWithin(sources, "guest", path) })

	if _, kept := writeAndReset(newVM(t, initramfs, coarseClock(noJournal)), "log", 1); kept == writes {
		t.Error("without a journal, 0.19.0 has kept all puts, so this kernel cannot show the bug")
	}
	if flushed := newVM(t, initramfs, externalJournal).run("put"); flushed == writes {
		t.Error("with an external journal, 0.19.0 has flushed all puts, so this kernel cannot show the bug")
	}
}

// The remaining tests use no code of Skiff. They pass as long as the kernel has the bugs.
const fixedUpstream = "fixed upstream: update docs/internals/upstream.md and docs/guarantees.md"

func TestUpstreamSyncSkipsTheFlush(t *testing.T) {
	needKernel(t)
	initramfs := buildInitramfs(t, buildCurrentGuest)
	for _, c := range []struct {
		name   string
		system fileSystem
		call   string
	}{
		{name: "fdatasync without a journal", system: noJournal, call: "fdatasync"},
		{name: "fdatasync with an external journal", system: externalJournal, call: "fdatasync"},
		{name: "fsync with an external journal", system: externalJournal, call: "fsync"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if flushed := newVM(t, initramfs, c.system).run(c.call); flushed == writes {
				t.Error(fixedUpstream)
			}
		})
	}
}

func TestUpstreamFsyncLosesWritesThatShareATimestamp(t *testing.T) {
	needKernel(t)
	initramfs := buildInitramfs(t, buildCurrentGuest)
	survivors := func(system fileSystem) int {
		m := newVM(t, initramfs, coarseClock(system))
		m.run("fsync", "-hold-clock")
		return m.run("read")
	}
	if kept := survivors(internalJournal("ordered")); kept != writes {
		t.Errorf("with a journal, %d writes are lost", writes-kept)
	}
	if survivors(noJournal) == writes {
		t.Error(fixedUpstream)
	}
}
