package oldkernel

import (
	"slices"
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
		{name: "bbolt on ext4", system: internalJournal("ordered"), flags: []string{"-bolt"}},
		{name: "bbolt on XFS", system: xfs, flags: []string{"-bolt"}},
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

// Without a journal, survival depends on timing even with fsync. So only the flushes are checked.
func TestPutsFlushWithoutAJournal(t *testing.T) {
	needKernel(t)
	m := newVM(t, buildInitramfs(t, buildCurrentGuest), noJournal)
	if flushed := m.run("put"); flushed != writes {
		t.Errorf("%d puts were acknowledged without a flush", writes-flushed)
	}
}

// This checks that TestPutsFlushWithoutAJournal can fail: 0.14.0 uses fdatasync on every ext4.
func TestMissingFlushesAreFound(t *testing.T) {
	needKernel(t)
	i := slices.IndexFunc(released.States, func(s released.State) bool { return s.Name == "0.14.0" })
	sources := released.Sources(t, released.States[i])
	initramfs := buildInitramfs(t, func(path string) error { return process.BuildWithin(sources, "guest", path) })
	if flushed := newVM(t, initramfs, noJournal).run("put"); flushed == writes {
		t.Error("all puts of 0.14.0 were flushed, so this kernel cannot show the bug")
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
		// An emulated CPU is too slow for two writes per tick. Small inodes store whole seconds.
		system.inodeSize = 128
		m := newVM(t, initramfs, system)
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
