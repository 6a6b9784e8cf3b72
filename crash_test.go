package skiff

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// These tests run a node on a crashDisk, which records every disk change. They then simulate a
// crash at each point of that recording, with each kind of data loss. A node that restarts on the
// resulting disk must still have everything that the original node had acknowledged.

// check verifies a restarted node against the promise that held at the time of the crash.
func (n *crashNode) check(t *testing.T, l *recording, p promise) {
	t.Helper()
	states, err := n.root.List()
	require.NoError(t, err)
	if current, err := n.root.Current(); err != nil || !slices.Equal(states, []string{current}) {
		t.Errorf("there are states %q, and the current one is %q, %v, want only the current one", states, current, err)
	}

	store := n.fsm.Store()
	applied, err := store.Applied()
	require.NoError(t, err)
	marker, err := store.Marker()
	require.NoError(t, err)
	if got, want := listState(t, store), l.expected(t, applied.Index); !slices.Equal(got, want) {
		t.Errorf("the state is not the result of the entries up to %d: %s", applied.Index, difference(got, want))
	}
	if marker.Index > applied.Index && l.agreed(marker.Index).Term != marker.Term {
		t.Errorf("the marker is at %+v, which is not a committed entry", marker.Position)
	}

	snapshots, err := n.snapshots.List()
	require.NoError(t, err)
	var want []string
	if marker.Index > 0 {
		want = []string{fmt.Sprintf("%d-%d", marker.Term, marker.Index)}
	}
	if got := snapshotIDs(snapshots); !slices.Equal(got, want) {
		t.Errorf("List returns the snapshots %q, want %q", got, want)
	}

	n.checkLog(t, l, p, max(applied.Index, marker.Index))
}

// checkLog verifies the Raft log. The state store covers all entries up to the index reach.
func (n *crashNode) checkLog(t *testing.T, l *recording, p promise, reach uint64) {
	t.Helper()
	var first, last uint64
	var err error
	if first, err = n.log.FirstIndex(); err == nil {
		last, err = n.log.LastIndex()
	}
	require.NoError(t, err)

	if p.upto > max(reach, last) {
		t.Errorf("entries up to %d were acknowledged; the state covers entries up to %d, and the log ends at %d",
			p.upto, reach, last)
	}
	if last > 0 && first > reach+1 {
		t.Errorf("the state has the entries up to %d, and the log begins at %d", reach, first)
	}

	for i := first; i <= last && last > 0; i++ {
		var got raft.Log
		if err := n.log.GetLog(i, &got); err != nil {
			t.Fatalf("entry %d of %d to %d: %v", i, first, last, err)
		}
		right := sameEntry(&got, l.agreed(i))
		if i > reach && i <= p.upto {
			right = sameEntry(&got, l.at(p, i))
		} else if i > reach && l.stale != nil {
			right = right || sameEntry(&got, l.stale(i))
		}
		if !right {
			t.Errorf("the state has the entries up to %d, entries up to %d were acknowledged, and log entry %d has the unexpected term %d",
				reach, p.upto, i, got.Term)
		}
	}
}

// crashCase is one simulated crash: a point in a recording, a kind of loss, and the resulting disk.
type crashCase struct {
	life   *recording
	moment int
	loss   simdisk.Loss
	left   simdisk.Copy
	r      *rand.Rand
}

func (c *crashCase) String() string {
	images := c.life.disk.images
	return fmt.Sprintf("in a crash after %d of %d changes, the last one: %s; %s",
		c.moment, len(images)-1, images[c.moment].change, c.loss.Name)
}

// crashes calls fn for a crash at each of the chosen moments, with each kind of loss, until fn
// returns false.
func (l *recording) crashes(r *rand.Rand, chosen []bool, fn func(*crashCase) bool) {
	for moment, yes := range chosen {
		for _, loss := range simdisk.Losses {
			if yes &&
				!fn(&crashCase{life: l, moment: moment, loss: loss, left: l.disk.images[moment].Crash(r, loss), r: r}) {
				return
			}
		}
	}
}

// choose selects the crash points to test. It selects the fraction part of the points next to a
// critical change, and about n points at random.
func (l *recording) choose(r *rand.Rand, part float64, n int) []bool {
	images := l.disk.images
	chosen := make([]bool, len(images))
	for i := range chosen {
		critical := images[i].critical || i+1 < len(images) && images[i+1].critical
		chosen[i] = critical && r.Float64() < part || r.IntN(len(chosen)) < n
	}
	return chosen
}

// coverage counts the simulated crashes, and the situations that the restarts encountered.
type coverage struct {
	moments, crashes, again        int
	empty, behind, others, settled int
}

func (c *coverage) String() string {
	return fmt.Sprintf("%d moments × %d losses = %d crashes, and %d in runs after a restart. Restarts found: an empty state %d, "+
		"less than was promised %d, other states %d, a log that does not lead up to the state %d",
		c.moments, len(simdisk.Losses), c.crashes, c.again, c.empty, c.behind, c.others, c.settled)
}

// found records the situation that a restart encountered.
func (c *coverage) found(t *testing.T, left simdisk.Copy, states int, n *crashNode, p promise) {
	t.Helper()
	last, err := n.log.LastIndex()
	require.NoError(t, err)
	applied := n.fsm.Applied()
	if applied == 0 {
		c.empty++
	}
	if applied < p.upto {
		c.behind++
	}
	if states > 1 {
		c.others++
	}
	if _, before := logBounds(left); last != before {
		c.settled++
	}
}

// continuation runs more operations on a node after its restart.
type continuation func(*testing.T, *rand.Rand, *recording, *crashNode)

// restart starts a node on the crashed disk, checks it, and runs a continuation. It returns the
// recording of that run.
func (c *crashCase) restart(t *testing.T, cover *coverage, on continuation) *recording {
	t.Helper()
	defer func() {
		if t.Failed() {
			t.Log(c)
		}
	}()

	p := c.life.promised(c.moment)
	disk := newCrashDisk(t, c.left)
	states, err := disk.root.List()
	require.NoError(t, err)
	n, err := openCrashNode(disk, disk.root, c.life.options)
	if err != nil {
		t.Fatalf("the node does not start: %v", err)
	}

	n.check(t, c.life, p)
	cover.found(t, c.left, len(states), n, p)

	n.log.Trim(t.Context()) // the backlog from before the crash

	next := &recording{disk: disk, options: c.life.options, agreed: c.life.agreed, stale: c.life.stale}
	if next.stale == nil {
		next = newLeaderRecording(disk, c.life.options, c.life.agreed)
	}
	if p.stale > 0 {
		p.upto = p.stale - 1 // the next leader replaces the stale entries
	}
	next.promises = []promise{{upto: p.upto}}

	on(t, c.r, next, n)
	n.close(t)
	return next
}

// continueAsFollower returns a continuation in which the node receives entries from the next
// leader.
func continueAsFollower(leader *machine) continuation {
	return func(t *testing.T, r *rand.Rand, l *recording, n *crashNode) {
		t.Helper()
		net := memnet.New()
		n.start(t, net, crashConfig())
		s := newCrashLeader(t, net, leader, 9)

		last := n.raft.LastIndex()
		if installed := leader.Applied(); last < installed && r.IntN(5) == 0 {
			s.sendState(t)
			last = installed
			l.addPromise(last, 0)
		}

		last += 5
		n.catchUp(t, s, last)
		l.addPromise(last, 0)
		n.waitApplied(t, l, last)
		if r.IntN(3) == 0 {
			n.snapshot(t)
		}

		n.checkNow(t, l, last)
		s.close(t)
	}
}

// catchUp imitates a Raft leader: it probes for the last entry that matches the follower's log, and
// sends all later entries as committed.
func (n *crashNode) catchUp(t *testing.T, s *crashLeader, last uint64) {
	t.Helper()
	marker, err := n.fsm.Store().Marker()
	require.NoError(t, err)
	for next := last + 1; ; {
		var prev *raft.Log
		if next > 1 {
			prev = agreedAt(next - 1)
		}
		resp := s.send(t, prev, last, history(agreedAt, next, last)...)
		if resp.Success {
			return
		}
		if next--; next <= marker.Index {
			t.Fatalf("the entries after the one at %d, where the marker is, are refused", marker.Index)
		}
		next = min(next, resp.LastLog+1)
	}
}

// continueAsLeader is a continuation in which the node is elected and writes again.
func continueAsLeader(t *testing.T, r *rand.Rand, l *recording, n *crashNode) {
	t.Helper()
	n.start(t, memnet.New(), crashConfig())
	led := &leaderRun{recording: l, crashNode: n, size: 300}
	led.begin(t)

	during := nothing
	if r.IntN(3) == 0 {
		during = func() { n.snapshot(t) }
	}
	led.write(t, 3, during)
	n.checkNow(t, l, l.latest().upto)
}

// checkNow checks a node that has applied all entries.
func (n *crashNode) checkNow(t *testing.T, l *recording, last uint64) {
	t.Helper()
	if got, want := listState(t, n.fsm.Store()), l.expected(t, last); !slices.Equal(got, want) {
		t.Errorf("after entry %d the state is not as expected: %s", last, difference(got, want))
	}
	n.checkLog(t, l, promise{upto: last}, last)
}

// crashEffort sets how many crashes to simulate.
type crashEffort struct {
	part   float64 // fraction of the critical crash points
	others int     // number of other crash points
	again  int     // one in this many crashes is followed by further crashes in the next run
}

// crashRand returns the random source, seeded with SKIFFTEST_SEED if that is set. The recordings
// still differ between runs, because goleveldb compacts in the background.
func crashRand(t *testing.T) *rand.Rand {
	t.Helper()
	seed := uint64(1)
	if s := os.Getenv("SKIFFTEST_SEED"); s != "" {
		_, err := fmt.Sscan(s, &seed)
		require.NoError(t, err)
	}
	return rand.New(rand.NewPCG(seed, 2))
}

// newCrashEffort selects a sample of crash points, which takes seconds. In deep mode it selects all
// points, which takes minutes.
func newCrashEffort() crashEffort {
	switch {
	case testmode.Deep():
		return crashEffort{part: 1, others: math.MaxInt, again: 50}
	case testmode.Full():
		return crashEffort{part: 0.05, others: 10, again: 60}
	default:
		return crashEffort{part: 0.05, others: 10, again: 200}
	}
}

// A node restarts after a crash at any point. Its state is the result of a prefix of the committed
// entries, its log has all later entries that it had acknowledged, and it continues to work.
func TestCrashAtEveryPoint(t *testing.T) {
	t.Parallel()
	asFollower := continueAsFollower(leaderAt(t, 160))
	for _, test := range []struct {
		name    string
		live    func(*testing.T, func(*crashDisk) storage.Root, *opt.Options) *recording
		options *opt.Options
		on      continuation
		slow    bool
	}{
		{name: "a leader, many journals", live: recordLeader, options: manyJournals(), on: continueAsLeader, slow: true},
		{name: "a leader, large journals", live: recordLeader, options: largeJournals(), on: continueAsLeader},
		{name: "a follower, many journals", live: recordFollower, options: manyJournals(), on: asFollower, slow: true},
		{name: "a follower, large journals", live: recordFollower, options: largeJournals(), on: asFollower},
	} {
		t.Run(test.name, func(t *testing.T) {
			if test.slow {
				testmode.OnlyFull(t)
			}
			t.Parallel()
			l := test.live(t, onDisk, test.options)
			l.crashAnywhere(t, test.on)
		})
	}
}

// crashAnywhere simulates crashes at many points of a recording, and again during some of the runs
// after the restart.
func (l *recording) crashAnywhere(t *testing.T, on continuation) {
	t.Helper()
	r := crashRand(t)
	effort := newCrashEffort()
	cover := &coverage{}

	moment := -1
	l.crashes(r, l.choose(r, effort.part, effort.others), func(c *crashCase) bool {
		if moment != c.moment {
			moment = c.moment
			cover.moments++
		}
		cover.crashes++
		next := c.restart(t, cover, on)
		if r.IntN(effort.again) == 0 {
			next.crashes(r, next.choose(r, 0.2, 3), func(c *crashCase) bool {
				cover.again++
				c.restart(t, cover, on)
				return !t.Failed()
			})
		}
		return !t.Failed()
	})

	t.Logf("%d changes, %s", l.disk.moment(), cover)
	if cover.behind == 0 {
		t.Error("no state had lost anything, so nothing was tested")
	}
}

// The state store may be older than the log, because it was restored from a backup or the disk has
// lost synced data. If the log reaches back far enough, replaying it updates the state. Otherwise
// the node returns an error with the reason, and changes nothing.
func TestStateBehindLog(t *testing.T) {
	t.Parallel()
	samples := 25
	if testmode.Full() {
		samples = 60
	}

	bubble(t, func(t *testing.T) {
		l := recordLeader(t, onDisk, manyJournals())
		r := crashRand(t)
		repaired, refused := 0, 0
		for range samples {
			now := 1 + r.IntN(l.disk.moment())
			old := l.disk.images[now-r.IntN(min(now, 300))].Crash(r, simdisk.Losses[0])
			left := l.disk.images[now].WithStatesOf(old)
			marker, applied := l.stateOn(t, old)
			first, _ := logBounds(left)

			if first <= marker+1 {
				repaired++
				crash := &crashCase{life: l, moment: now, loss: simdisk.Losses[0], left: left, r: r}
				crash.restart(t, &coverage{}, continueAsLeader)
				continue
			}

			refused++
			disk := newCrashDisk(t, left)
			_, err := openCrashNode(disk, disk.root, l.options)
			what := fmt.Sprintf("the snapshot is at log index %d, and the log begins after that, at %d", marker, first)
			if applied > marker && applied < first {
				what = fmt.Sprintf("the state is at log index %d of term %d, and the log does not have that entry",
					applied, l.agreed(applied).Term)
			}
			wantCorrupt(t, err, what)
			if !slices.Equal(disk.now().Log(), left.Log()) {
				t.Errorf("the failed start changed the log, which began at %d", first)
			}
		}

		t.Logf("repaired %d, refused %d", repaired, refused)
		if repaired == 0 || refused == 0 {
			t.Error("the sample did not cover both a repair and a refusal")
		}
	})
}

// stateOn returns the snapshot marker's index and the applied index of an image's current state
// store.
func (l *recording) stateOn(t *testing.T, i simdisk.Copy) (marker, applied uint64) {
	t.Helper()
	s, err := storage.OpenCurrent(newCrashDisk(t, i).root, l.options)
	require.NoError(t, err)
	defer s.Close()
	m, err := s.Marker()
	require.NoError(t, err)
	a, err := s.Applied()
	require.NoError(t, err)
	return m.Index, a.Index
}

// A follower refuses to start if its state store and log do not match. On an empty disk, it
// recovers through a snapshot transfer.
func TestFollowerWithStateBehindLogStartsOver(t *testing.T) {
	t.Parallel()
	l := recordFollower(t, onDisk, manyJournals())
	leader := leaderAt(t, 160)
	end := l.disk.now()
	for name, test := range map[string]struct {
		spoil func(*testing.T) simdisk.Copy
		what  string
	}{
		"the state before the last snapshot transfer": {func(*testing.T) simdisk.Copy {
			before := slices.IndexFunc(l.promises, func(p promise) bool { return p.stale == 101 })
			return end.WithStatesOf(l.disk.images[l.promises[before].moment].Copy)
		}, "the state is at log index 100 of term 5, and the log does not have that entry"},
		"no state": {func(*testing.T) simdisk.Copy {
			return end.WithStatesOf(l.disk.images[0].Copy)
		}, "the snapshot is at log index 0, and the log begins after that, at 134"},
		"a state that is behind its marker": {func(t *testing.T) simdisk.Copy {
			disk := newCrashDisk(t, end)
			s, err := storage.OpenCurrent(disk.root, l.options)
			require.NoError(t, err)
			var b storage.Batch
			require.NoError(t, b.SetApplied(storage.Position{Index: 132, Term: 7}))
			require.NoError(t, errors.Join(s.Write(&b), s.Close()))
			return disk.now()
		}, "the state is at log index 132, behind its own snapshot marker at 133"},
		"a state that is ahead of the log": {func(t *testing.T) simdisk.Copy {
			disk := newCrashDisk(t, end)
			stores, err := disk.Raft()
			require.NoError(t, err)
			first, last := logBounds(end)
			require.NoError(t, stores.Log.DeleteRange(first+2, last))
			return disk.now()
		}, "the state is at log index 140 of term 7, and the log does not have that entry"},
	} {
		t.Run(name, func(t *testing.T) {
			disk := newCrashDisk(t, test.spoil(t))
			_, err := openCrashNode(disk, disk.root, l.options)
			wantCorrupt(t, err, test.what)

			disk = newCrashDisk(t, emptyDisk(t))
			n, err := openCrashNode(disk, disk.root, l.options)
			require.NoError(t, err)
			net := memnet.New()
			n.start(t, net, crashConfig())
			s := newCrashLeader(t, net, leader, 9)

			s.sendState(t)
			n.catchUp(t, s, 170)
			n.waitApplied(t, l, 170)
			n.checkNow(t, l, 170)

			s.close(t)
			n.close(t)
		})
	}
}

// An in-memory node takes snapshots, truncates its log and receives snapshot transfers like a node
// on disk.
func TestCrashTestsWithNodeInMemory(t *testing.T) {
	t.Parallel()
	bubble(t, func(t *testing.T) {
		inMemory := func(*crashDisk) storage.Root { return storage.NewMemoryRoot() }
		recordLeader(t, inMemory, manyJournals())
		recordFollower(t, inMemory, manyJournals())
	})
}

// expectedState models the state that a node must have after a crash, without the state machine.
type expectedState struct {
	applied  storage.Position
	config   uint64
	cluster  []byte
	pairs    map[string]replicaPair
	sessions map[uint64]*command.Session
}

type replicaPair struct {
	value   []byte
	version uint64
}

// expected lists the expected state after the committed entries up to an index.
func (l *recording) expected(t *testing.T, upto uint64) []string {
	t.Helper()
	if l.images[upto] == nil {
		r := expectedState{pairs: map[string]replicaPair{}, sessions: map[uint64]*command.Session{}}
		for i := uint64(1); i <= upto; i++ {
			r.apply(t, l.agreed(i))
		}
		if l.images == nil {
			l.images = map[uint64][]string{}
		}
		l.images[upto] = r.list()
	}
	return l.images[upto]
}

func (r *expectedState) apply(t *testing.T, e *raft.Log) {
	t.Helper()
	switch e.Type {
	case raft.LogNoop, raft.LogBarrier:
		return
	case raft.LogConfiguration:
		r.config = e.Index
	default:
		c, err := command.Decode(e.Data)
		require.NoError(t, err)
		r.command(c, e.Index)
	}
	r.applied = storage.Position{Index: e.Index, Term: e.Term}
}

func (r *expectedState) command(c *command.Command, index uint64) {
	s := r.sessions[c.Session]
	switch {
	case c.Kind == command.KindInit:
		r.cluster = c.ClusterID
		return
	case c.Kind == command.KindRegister:
		r.sessions[index] = &command.Session{LastIndex: index}
		return
	case s == nil:
		return
	}

	s.LastIndex = index
	s.Advance(c.Low, c.Kept)
	if _, seen := s.Lookup(command.Span{First: c.Seq, Count: 1}); seen {
		return
	}
	s.Record(command.Outcome{First: c.Seq, Count: 1, Index: index})

	for _, op := range c.Writes[0].Ops {
		if op.Kind == command.OpDelete {
			delete(r.pairs, string(op.Key))
		} else {
			r.pairs[string(op.Key)] = replicaPair{op.Value, index}
		}
	}
}

func (r *expectedState) list() []string {
	list := []string{replicaHead(r.applied, r.config, r.cluster)}
	for _, id := range slices.Sorted(maps.Keys(r.sessions)) {
		list = append(list, fmt.Sprintf("session %d: %x", id, r.sessions[id].Encode()))
	}
	for _, key := range slices.Sorted(maps.Keys(r.pairs)) {
		list = append(list, fmt.Sprintf("%s@%d: %s", key, r.pairs[key].version, r.pairs[key].value))
	}
	return list
}

func replicaHead(applied storage.Position, config uint64, cluster []byte) string {
	return fmt.Sprintf("at %d of term %d, configuration %d, cluster %x", applied.Index, applied.Term, config, cluster)
}

// listState lists the content of a state store in the format of expectedState.list.
func listState(t *testing.T, s *storage.Store) []string {
	t.Helper()
	applied, err := s.Applied()
	require.NoError(t, err)
	config, err := s.Configuration()
	require.NoError(t, err)
	cluster, err := s.ClusterID()
	require.NoError(t, err)
	list := []string{replicaHead(applied, config.Index, cluster)}
	require.NoError(t, s.Sessions(func(id uint64, data []byte) error {
		list = append(list, fmt.Sprintf("session %d: %x", id, data))
		return nil
	}))

	it := s.NewIterator(nil, nil)
	defer it.Release()
	for it.Next() {
		list = append(list, fmt.Sprintf("%s@%d: %s", it.Key(), it.Version(), it.Value()))
	}
	require.NoError(t, it.Error())
	return list
}

// difference returns the first line in which two lists differ.
func difference(got, want []string) string {
	for i := range max(len(got), len(want)) {
		g, w := "nothing", "nothing"
		if i < len(got) {
			g = fmt.Sprintf("%.80q", got[i])
		}
		if i < len(want) {
			w = fmt.Sprintf("%.80q", want[i])
		}
		if g != w {
			return fmt.Sprintf("line %d of %d is %s, want %s", i, len(want), g, w)
		}
	}
	return ""
}
