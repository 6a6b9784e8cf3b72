package skiff

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/storage/raftlog"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
)

// crashDisk is an open simulated disk that keeps a copy of its content after each change, so that
// tests can later simulate a crash at any point.
type crashDisk struct {
	disk.Volume
	root storage.Root

	mu     sync.Mutex
	images []diskImage          // images[i] is the content after i changes
	stored map[uint64]*raft.Log // the latest entry at each index, even if it was deleted
}

// diskImage is the content of a disk after a change.
type diskImage struct {
	simdisk.Copy
	change   string
	critical bool // the change affects what the next start finds, so crashes around it matter most
}

// emptyDisk returns the content of a new node's disk, which has only its identity.
func emptyDisk(t *testing.T) simdisk.Copy {
	t.Helper()
	sim := simdisk.New(1)
	v, err := sim.Open(realNode, string(LogStoreBolt))
	require.NoError(t, err)
	require.NoError(t, v.Close())
	return sim.Copy()
}

// newCrashDisk returns a disk with the given content.
func newCrashDisk(t *testing.T, from simdisk.Copy) *crashDisk {
	t.Helper()
	sim := simdisk.New(1)
	sim.PutBack(from)
	v, err := sim.OpenStopped()
	require.NoError(t, err)

	d := &crashDisk{Volume: v, stored: map[uint64]*raft.Log{}}
	d.root, err = v.State()
	require.NoError(t, err)
	d.images = []diskImage{{Copy: sim.Copy(), change: "nothing"}}
	sim.Record(d.record)
	return d
}

func (d *crashDisk) record(o simdisk.Op, file string, after simdisk.Copy) {
	d.mu.Lock()
	defer d.mu.Unlock()

	changesStates := file == "state" || path.Dir(file) == "state" && o&simdisk.Write != 0
	shortensLog := len(after.Log()) < len(d.images[len(d.images)-1].Log())
	d.images = append(d.images, diskImage{
		Copy:     after,
		change:   o.String() + " " + file,
		critical: changesStates || shortensLog,
	})

	if file == "raft/log" {
		for _, entry := range after.Log() {
			d.stored[entry.Index] = entry
		}
	}
}

// moment returns the number of changes so far.
func (d *crashDisk) moment() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return len(d.images) - 1
}

// now returns the current content.
func (d *crashDisk) now() simdisk.Copy {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.images[len(d.images)-1].Copy
}

// logBounds returns the first and the last index in the log of a disk, or zeros.
func logBounds(c simdisk.Copy) (first, last uint64) {
	if log := c.Log(); len(log) > 0 {
		return log[0].Index, log[len(log)-1].Index
	}
	return 0, 0
}

// promise describes the log entries that a node has acknowledged at a point in a recording. They
// must survive any later crash.
type promise struct {
	moment int
	upto   uint64 // all entries up to this index are in the state store or the log
	stale  uint64 // first index of entries from a deposed leader; 0 if there are no such entries
}

// recording is one run of a node: its disk changes and its promises.
type recording struct {
	disk     *crashDisk
	options  *opt.Options // for the state store
	promises []promise

	// agreed returns the committed entry at an index. stale returns the uncommitted entry that a
	// deposed leader wrote at that index; it is nil in runs without stale entries.
	agreed, stale func(index uint64) *raft.Log

	images map[uint64][]string // the expected state by log index
}

// addPromise records a promise at the current point. It replaces the previous promise.
func (l *recording) addPromise(upto, stale uint64) {
	l.promises = append(l.promises, promise{l.disk.moment(), upto, stale})
}

func (l *recording) latest() promise {
	if len(l.promises) == 0 {
		return promise{}
	}
	return l.promises[len(l.promises)-1]
}

// promised returns the promise that held at a point in the recording.
func (l *recording) promised(moment int) (p promise) {
	for _, next := range l.promises {
		if next.moment > moment {
			break
		}
		p = next
	}
	return p
}

// at returns the promised entry at an index.
func (l *recording) at(p promise, index uint64) *raft.Log {
	if p.stale > 0 && index >= p.stale {
		return l.stale(index)
	}
	return l.agreed(index)
}

func sameEntry(a, b *raft.Log) bool {
	return a != nil && b != nil &&
		a.Index == b.Index && a.Term == b.Term && a.Type == b.Type && bytes.Equal(a.Data, b.Data)
}

// crashNode is a state machine, a log and a plain raft. The test simulates all its peers.
type crashNode struct {
	laggard atomic.Uint64 // the match index of an imaginary follower that needs a backlog, or 0

	*endpoint
	root      storage.Root
	fsm       *fsm
	log       *raftlog.Log
	snapshots *snapshotStore
	raft      *raft.Raft

	mu       sync.Mutex
	failures []error
}

func (n *crashNode) fail(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.failures = append(n.failures, err)
}

// openCrashNode performs the same steps as Node.openState, with the state stores in root.
func openCrashNode(v disk.Volume, root storage.Root, o *opt.Options) (*crashNode, error) {
	n := &crashNode{root: root}
	store, err := storage.OpenCurrent(root, o)
	if err != nil {
		return nil, stateError(err)
	}
	machine, err := newStateMachine(store, statemachine.Config{OnFailure: n.fail})
	if err != nil {
		return nil, errors.Join(stateError(err), store.Close())
	}

	retention := keepOne
	retention.Followers = func() raftlog.Followers {
		return raftlog.Followers{Matches: []uint64{n.laggard.Load()}, MaxBytes: 1 << 30}
	}
	n.log, err = raftlog.Open(v.Raft, raftlog.Config{Retention: retention, Failed: n.fail})
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}

	n.fsm = newTestFSM(machine, root, n.log, o)
	n.snapshots = n.fsm.snapshots
	if err := disk.CheckContinuity(store, n.log); err != nil {
		return nil, errors.Join(err, store.Close())
	}

	marker, err := store.Marker()
	if err != nil {
		return nil, errors.Join(err, store.Close())
	}
	if last, err := n.log.LastIndex(); err == nil && last == 0 && marker.Index == 0 {
		if err := consensus.ForgetBootstrap(n.log); err != nil {
			return nil, errors.Join(err, store.Close())
		}
	}
	return n, v.SyncDirEntries()
}

// start performs the same steps as Node.startRaft.
func (n *crashNode) start(t *testing.T, net *memnet.Network, c *raft.Config) {
	t.Helper()
	n.endpoint = newEndpoint(t, net, realNode, &machine{fsm: n.fsm, log: n.log})
	var err error
	n.raft, err = newRaft(c, n.fsm, n.log, n.snapshots, n.transport)
	require.NoError(t, err)
}

func (n *crashNode) close(t *testing.T) {
	t.Helper()
	if n.raft != nil {
		require.NoError(t, n.raft.Shutdown().Error())
	}
	if n.endpoint != nil {
		n.endpoint.close(t)
	}
	require.NoError(t, n.snapshots.transfers.Close())
	require.NoError(t, n.fsm.Store().Close())
	require.NoError(t, n.log.Close())

	if len(n.failures) > 0 {
		t.Errorf("the node failed: %v", n.failures)
	}
}

func (n *crashNode) snapshot(t *testing.T) {
	t.Helper()
	require.NoError(t, n.raft.Snapshot().Error())
}

// waitApplied waits until the state machine has applied the entries up to an index. It ignores
// trailing no-op and barrier entries, which raft does not pass to the state machine.
func (n *crashNode) waitApplied(t *testing.T, l *recording, index uint64) {
	t.Helper()
	for reaches := l.agreed(index); reaches.Type == raft.LogNoop || reaches.Type == raft.LogBarrier; reaches = l.agreed(index) {
		index--
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	require.NoError(t, n.fsm.waitApplied(ctx, index))
}

// crashConfig returns the configuration of a raft that takes snapshots, and starts an election only
// on request.
func crashConfig() *raft.Config {
	c := quietConfig()
	c.BatchApplyCh = true
	return c
}

// manyJournals returns goleveldb options that rotate the journal every few entries, and compact
// often.
func manyJournals() *opt.Options {
	return &opt.Options{
		WriteBuffer:         4 << 10,
		CompactionTableSize: 4 << 10,
		CompactionL0Trigger: 2,
		Compression:         opt.NoCompression,
		DisableBufferPool:   true,
	}
}

// largeJournals returns options for journals of several blocks of 32 KiB.
func largeJournals() *opt.Options {
	return &opt.Options{
		WriteBuffer:         100 << 10,
		CompactionL0Trigger: 2,
		Compression:         opt.NoCompression,
		DisableBufferPool:   true,
	}
}

// crashWrite returns a write that puts three keys: a unique key, a key that other writes overwrite,
// and a key that the next write deletes. Some writes are larger than a journal.
func crashWrite(session, number uint64, mark string, size int) []byte {
	if number%45 == 0 {
		size = 6 << 10
	}
	value := mark + string(payload.Any(number, size-len(mark)))
	key := func(kind string, number uint64) string { return fmt.Sprintf("%s/%06d", kind, number) }
	return writeEntry(0, session, number, max(number, 4)-4, ops(
		putOp(key("own", number), value),
		putOp(key("hot", number%7), value[:20]),
		putOp(key("gone", number), ""),
		deleteOp(key("gone", number-1)),
	)).Data
}

// agreedAt returns the committed entry at an index for the follower tests. The log spans three
// terms.
func agreedAt(index uint64) *raft.Log {
	l := &raft.Log{Index: index, Term: 7, Type: raft.LogCommand}
	switch {
	case index <= 40:
		l.Term = 1
	case index <= 100:
		l.Term = 5
	}
	switch {
	case index == 1 || index%37 == 0:
		l.Type, l.Data = raft.LogConfiguration, agreed(1).Data
	case index == 2:
		l.Data = command.EncodeRegister(command.Proof{})
	case index == 3:
		l.Data = command.EncodeInit(bytes.Repeat([]byte("i"), 16))
	case index%11 == 0 || index == 41 || index == 101:
		l.Type = raft.LogNoop
	default:
		l.Data = crashWrite(2, index, "agreed ", 300)
	}
	return stamped(l)
}

// staleAt returns an uncommitted entry from a leader of an intermediate term.
func staleAt(index uint64) *raft.Log {
	l := &raft.Log{Index: index, Term: 4, Type: raft.LogCommand, Data: crashWrite(2, index, "stale ", 300)}
	if index > 100 {
		l.Term = 6
	}
	return stamped(l)
}

// crashLeader is a leader that the test simulates.
type crashLeader struct {
	*endpoint
	m    *machine
	term uint64 // 0: the term of the latest entry that it sends
}

// leaderAt returns a leader without a network that has applied the committed entries up to an
// index.
func leaderAt(t *testing.T, index uint64) *machine {
	t.Helper()
	store, err := storage.OpenMemory(largeJournals())
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, store.Close()) })
	m := newMachine(t, store)
	applyAgreed(t, m, 1, index)
	return m
}

func applyAgreed(t *testing.T, m *machine, first, last uint64) {
	t.Helper()
	m.results(t, slices.DeleteFunc(history(agreedAt, first, last), func(l *raft.Log) bool {
		return l.Type == raft.LogNoop
	})...)
}

func newCrashLeader(t *testing.T, net *memnet.Network, m *machine, term uint64) *crashLeader {
	t.Helper()
	return &crashLeader{newEndpoint(t, net, scriptedNode, m), m, term}
}

// send sends the entries that follow prev.
func (s *crashLeader) send(
	t *testing.T, prev *raft.Log, commit uint64, entries ...*raft.Log,
) *raft.AppendEntriesResponse {
	t.Helper()
	request := &raft.AppendEntriesRequest{RPCHeader: header(), LeaderCommitIndex: commit, Entries: entries}
	if prev != nil {
		request.PrevLogEntry, request.PrevLogTerm, request.Term = prev.Index, prev.Term, prev.Term
	}
	if n := len(entries); n > 0 {
		request.Term = entries[n-1].Term
	}
	request.Term = max(request.Term, s.term)

	var resp raft.AppendEntriesResponse
	require.NoError(t, s.transport.AppendEntries(realNode, realNode, request, &resp))
	return &resp
}

// sendState sends a snapshot.
func (s *crashLeader) sendState(t *testing.T) {
	t.Helper()
	meta, src, err := s.m.snapshots.Open("latest")
	require.NoError(t, err)
	defer src.Close()

	var resp raft.InstallSnapshotResponse
	require.NoError(t, s.transport.InstallSnapshot(realNode, realNode, &raft.InstallSnapshotRequest{
		RPCHeader:          header(),
		SnapshotVersion:    meta.Version,
		Term:               max(agreedAt(meta.Index).Term, s.term),
		LastLogIndex:       meta.Index,
		LastLogTerm:        meta.Term,
		Configuration:      raft.EncodeConfiguration(meta.Configuration),
		ConfigurationIndex: meta.ConfigurationIndex,
	}, &resp, src))
	if !resp.Success {
		t.Fatal("the snapshot transfer is refused")
	}
}

// sendWithoutRestore transfers a snapshot, but never asks raft to install it.
func (s *crashLeader) sendWithoutRestore(t *testing.T) {
	t.Helper()
	out, err := s.m.snapshots.transfers.Open()
	require.NoError(t, err)
	_, err = s.transport.SendSnapshot(realNode, outgoingSnapshot{out})
	require.NoError(t, errors.Join(err, out.Close()))
}

// followerRun drives a follower from a simulated leader, and records the run.
type followerRun struct {
	*recording
	*crashNode
	leader *crashLeader
}

// feed sends the entries from first to last, three at a time. The commit index trails by two
// entries, and equals commit in the last request.
func (f *followerRun) feed(t *testing.T, first, last, commit uint64) {
	t.Helper()
	for at := first; at <= last; at += 3 {
		upto := min(at+2, last)
		known := min(commit, upto-min(upto, 2))
		if upto == last {
			known = commit
		}

		var prev *raft.Log
		if at > 1 {
			prev = agreedAt(at - 1)
		}
		if !f.leader.send(t, prev, known, history(agreedAt, at, upto)...).Success {
			t.Fatalf("entries %d to %d are refused", at, upto)
		}
		f.addPromise(upto, 0)
	}
	f.waitApplied(t, f.recording, commit)
}

// sendStale sends stale entries that follow a committed entry.
func (f *followerRun) sendStale(t *testing.T, first, last uint64) {
	t.Helper()
	if !f.leader.send(t, agreedAt(first-1), first-1, history(staleAt, first, last)...).Success {
		t.Fatalf("stale entries %d to %d are refused", first, last)
	}
	f.addPromise(last, first)
}

// snapshotIDs returns the ids of snapshots, which are terms and indexes.
func snapshotIDs(list []*raft.SnapshotMeta) (ids []string) {
	for _, meta := range list {
		ids = append(ids, meta.ID)
	}
	return ids
}

// sendStateAt installs a snapshot at an index. It first transfers a snapshot that is never
// restored.
func (f *followerRun) sendStateAt(t *testing.T, index uint64) {
	t.Helper()
	applied, err := f.leader.m.Store().Applied()
	require.NoError(t, err)
	applyAgreed(t, f.leader.m, applied.Index+1, index)
	if e := agreedAt(index); e.Type == raft.LogNoop { // in this case the leader's marker is ahead of its state
		require.NoError(t, f.leader.m.Store().Mark(storage.Marker{
			Index: index,
			Term:  e.Term,
		}))
	}

	before, err := f.snapshots.List()
	require.NoError(t, err)
	f.leader.sendWithoutRestore(t)
	after, err := f.snapshots.List()
	require.NoError(t, err)
	if got, want := snapshotIDs(after), snapshotIDs(before); !slices.Equal(got, want) {
		t.Errorf("List returns %q after a snapshot was received but not restored, want %q", got, want)
	}

	p := f.latest()
	if p.stale > 0 {
		p.upto = p.stale - 1
	}
	f.addPromise(p.upto, 0)

	f.leader.sendState(t)
	f.addPromise(max(p.upto, index), 0)
	f.waitApplied(t, f.recording, index)
	f.awaitRemovals(t)
}

// awaitRemovals waits until the replaced states have been removed.
func (f *followerRun) awaitRemovals(t *testing.T) {
	t.Helper()
	for deadline := time.Now().Add(5 * time.Minute); ; time.Sleep(time.Millisecond) {
		states, err := f.root.List()
		require.NoError(t, err)
		if len(states) <= 1 {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("old state stores were not removed: %q", states)
		}
	}
}

// recordFollower records a follower that receives entries, falls behind and receives snapshots. Its
// log ends at a different position relative to each snapshot.
func recordFollower(t *testing.T, root func(*crashDisk) storage.Root, o *opt.Options) *recording {
	t.Helper()
	net := memnet.New()
	l := &recording{disk: newCrashDisk(t, emptyDisk(t)), options: o, agreed: agreedAt, stale: staleAt}
	n, err := openCrashNode(l.disk, root(l.disk), o)
	require.NoError(t, err)
	n.start(t, net, crashConfig())
	f := &followerRun{l, n, newCrashLeader(t, net, leaderAt(t, 1), 0)}

	f.feed(t, 1, 24, 21)
	f.snapshot(t)
	f.feed(t, 25, 40, 40)
	f.sendStale(t, 41, 46)
	f.sendStateAt(t, 60) // the log ends before the snapshot
	f.feed(t, 61, 80, 80)
	f.snapshot(t)
	f.feed(t, 81, 90, 84)
	f.sendStateAt(t, 95) // the log ends before the snapshot again
	f.feed(t, 96, 100, 100)
	f.sendStale(t, 101, 120)
	f.sendStateAt(t, 110) // the log conflicts at this index, and continues (hashicorp/raft issue 697)
	f.feed(t, 111, 130, 128)
	f.snapshot(t)
	f.feed(t, 131, 136, 132)
	f.sendStateAt(t, 133) // the log continues after the snapshot
	f.feed(t, 137, 142, 140)

	n.checkNow(t, l, 140)
	f.leader.close(t)
	n.close(t)
	return l
}

// leaderRun drives the leader of a single-node cluster, and records the run.
type leaderRun struct {
	*recording
	*crashNode
	session, number uint64
	size            int // value size in bytes
}

// lead makes the node the leader. It bootstraps the cluster if necessary.
func (n *crashNode) lead(t *testing.T) {
	t.Helper()
	if len(n.raft.GetConfiguration().Configuration().Servers) == 0 {
		require.NoError(t, n.raft.BootstrapCluster(raft.Configuration{
			Servers: []raft.Server{{ID: realNode, Address: realNode}},
		}).Error())
	}

	// Starts an election without waiting for the timeout.
	require.NoError(t, n.transport.Campaign(t.Context(), 0))
	select {
	case <-n.raft.LeaderCh():
	case <-time.After(5 * time.Minute):
		t.Fatal("no leader")
	}
}

func (l *leaderRun) propose(data []byte) raft.ApplyFuture {
	return l.raft.ApplyLog(*stamped(&raft.Log{Data: data}), 5*time.Minute)
}

// write starts n concurrent writes, calls during, and then waits for the writes.
func (l *leaderRun) write(t *testing.T, n int, during func()) {
	t.Helper()
	var futures []raft.ApplyFuture
	for range n {
		l.number++
		futures = append(futures, l.propose(crashWrite(l.session, l.number, "led ", l.size)))
	}
	during()
	for _, f := range futures {
		require.NoError(t, f.Error())
		l.addPromise(f.Index(), 0)
	}
}

func nothing() {}

// begin makes the node the leader, and opens a session.
func (l *leaderRun) begin(t *testing.T) {
	t.Helper()
	l.lead(t)
	register := l.propose(command.EncodeRegister(command.Proof{}))
	require.NoError(t, register.Error())
	l.session = register.Index()
	l.addPromise(l.session, 0)
}

// recordLeader records a leader that applies entries while it takes snapshots and trims its backlog.
func recordLeader(t *testing.T, root func(*crashDisk) storage.Root, o *opt.Options) *recording {
	t.Helper()
	l := newLeaderRecording(newCrashDisk(t, emptyDisk(t)), o, func(uint64) *raft.Log { return nil })
	n, err := openCrashNode(l.disk, root(l.disk), o)
	require.NoError(t, err)
	n.start(t, memnet.New(), crashConfig())
	led := &leaderRun{recording: l, crashNode: n, size: max(300, o.WriteBuffer/50)}
	led.begin(t)
	require.NoError(t, led.propose(command.EncodeInit(bytes.Repeat([]byte("i"), 16))).Error())

	for range 6 {
		n.laggard.Store(n.raft.LastIndex())
		led.write(t, 2, func() { n.log.Trim(t.Context()) })
		for size := range 6 {
			led.write(t, 1+size, nothing)
		}
		led.write(t, 4, func() { n.snapshot(t) })
		if first, err := n.log.FirstIndex(); err != nil || first != n.laggard.Load() {
			t.Fatalf("the log starts at %d, %v; want a backlog from %d", first, err, n.laggard.Load())
		}
		led.write(t, 1, nothing)
	}

	n.laggard.Store(0)
	// The marker of this snapshot is ahead of the state.
	require.NoError(t, n.raft.Barrier(0).Error())
	n.snapshot(t)
	led.write(t, 9, nothing)

	n.checkNow(t, l, l.latest().upto)
	n.close(t)
	return l
}

// onDisk puts a node's state stores on the crashDisk itself.
func onDisk(d *crashDisk) storage.Root { return d.root }

// newLeaderRecording returns a recording whose committed entries are the entries written to the
// disk's log. before supplies the entries of earlier runs.
func newLeaderRecording(d *crashDisk, o *opt.Options, before func(uint64) *raft.Log) *recording {
	return &recording{disk: d, options: o, agreed: func(index uint64) *raft.Log {
		d.mu.Lock()
		defer d.mu.Unlock()
		if l := d.stored[index]; l != nil {
			return l
		}
		return before(index)
	}}
}
