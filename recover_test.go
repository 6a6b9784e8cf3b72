package skiff

import (
	"encoding/hex"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/syndtr/goleveldb/leveldb/opt"

	"github.com/skiffdb/skiff/internal/node/offline"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/datadir"
	"github.com/skiffdb/skiff/internal/storage/disk"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/simdisk"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// openRecovery prepares the recovery of a volume.
func openRecovery(t *testing.T, v disk.Volume, o *opt.Options) *offline.Recovery {
	t.Helper()
	r, err := offline.OpenRecovery(v, o, newRaftFSM)
	require.NoError(t, err)
	return r
}

// runRecovery runs the first n steps of a recovery, and closes it.
func runRecovery(t *testing.T, r *offline.Recovery, n int) {
	t.Helper()
	for _, step := range r.Steps()[:n] {
		require.NoError(t, step(t.Context()))
	}
	require.NoError(t, r.Close())
}

// recoveredDisk is a disk on which a recovery has run.
type recoveredDisk struct {
	*recording // the run before the recovery
	disk       *crashDisk
	plan       datadir.Recovery
}

func (l *recording) recover(t *testing.T, from simdisk.Copy) *recoveredDisk {
	t.Helper()
	r := &recoveredDisk{recording: l, disk: newCrashDisk(t, from)}
	recovery := openRecovery(t, r.disk, l.options)
	r.plan = recovery.Plan
	runRecovery(t, recovery, len(recovery.Steps()))
	return r
}

// expected lists the initial state of the new cluster.
func (r *recoveredDisk) expected(t *testing.T) []string {
	t.Helper()
	list := slices.Clone(r.recording.expected(t, r.plan.Last()))
	id, err := hex.DecodeString(r.plan.ClusterID)
	require.NoError(t, err)
	list[0] = replicaHead(storage.Position{Index: r.plan.Index, Term: r.plan.Term}, r.plan.Index, id)
	return list
}

// after checks a disk after a crash, and completes the recovery if it was in progress. what names
// the situation that it found. resumed is the disk if a recovery was resumed.
func (r *recoveredDisk) after(t *testing.T, left simdisk.Copy) (what string, resumed *crashDisk) {
	t.Helper()
	disk := newCrashDisk(t, left)
	switch id := disk.Identity(); {
	case id.Recovery != nil:
		again := openRecovery(t, disk, r.options)
		if !reflect.DeepEqual(again.Plan, r.plan) {
			t.Errorf("the plan was %+v, and is %+v", r.plan, again.Plan)
		}
		runRecovery(t, again, len(again.Steps()))
		r.checkNew(t, disk)
		return "begun", disk
	case id.ClusterID == r.plan.ClusterID:
		r.checkNew(t, disk)
		return "done", nil
	default:
		n, err := openCrashNode(disk, disk.root, r.options)
		require.NoError(t, err)
		n.check(t, r.recording, r.latest())
		if applied := n.fsm.Applied(); applied > r.plan.Applied {
			t.Errorf("the old node has applied %d, and had %d", applied, r.plan.Applied)
		}
		n.close(t)
		return "old", nil
	}
}

// checkNew starts the new cluster with a copy of the disk.
func (r *recoveredDisk) checkNew(t *testing.T, on *crashDisk) {
	t.Helper()
	disk := newCrashDisk(t, on.now().Crash(rand.New(rand.NewPCG(1, 2)), simdisk.Losses[1]))
	want := r.recording.disk.Identity()
	want.ClusterID = r.plan.ClusterID
	want.RecoveredFrom = r.plan.OldClusterID
	want.Untried = true
	if id := disk.Identity(); id != want {
		t.Errorf("the identity is %+v, want %+v", id, want)
	}

	n, err := openCrashNode(disk, disk.root, r.options)
	require.NoError(t, err)
	defer n.close(t)
	if got, want := listState(t, n.fsm.Store()), r.expected(t); !slices.Equal(got, want) {
		t.Errorf("the state is not the result of all entries: %s", difference(got, want))
	}
	if first, last := logBounds(disk.now()); last > 0 {
		t.Errorf("the log has entries from %d to %d, want none", first, last)
	}

	n.start(t, memnet.New(), crashConfig())
	n.lead(t)
	write := n.raft.ApplyLog(raft.Log{Data: command.EncodeRegister(command.Proof{})}, 0)
	require.NoError(t, write.Error())
	if first, _ := logBounds(disk.now()); write.Index() <= r.plan.Index || first <= r.plan.Index ||
		n.raft.CurrentTerm() <= r.plan.Term {
		t.Errorf("a write is at %d of term %d, and the new cluster begins at %d of term %d",
			write.Index(), n.raft.CurrentTerm(), r.plan.Index, r.plan.Term)
	}
}

// After an interrupted recovery, the disk holds one of three things: the unchanged old node, a
// recovery that another run can complete, or the new cluster. No log entry is lost, and therefore
// no session and no version.
func TestInterruptedRecovery(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for name, live := range map[string]func(*testing.T) *recording{
		"a leader":   func(t *testing.T) *recording { return recordLeader(t, onDisk, manyJournals()) },
		"a follower": func(t *testing.T) *recording { return recordFollower(t, onDisk, largeJournals()) },
	} {
		for _, before := range simdisk.Losses[:2] {
			t.Run(name+", "+before.Name, func(t *testing.T) {
				t.Parallel()
				l := live(t)
				rnd := crashRand(t)
				from := l.disk.images[l.latest().moment].Crash(rnd, before) // the node was killed

				r := l.recover(t, from)
				if r.plan.Unapplied == 0 && (name == "a follower" || before.Name != simdisk.Losses[0].Name) {
					t.Error("nothing in the log was unapplied, so little is tested")
				}

				counts := map[string]int{}
				// Tests the first and the last moment, and some in between.
				enough := 10
				if testmode.Deep() {
					enough = 50
				}
				often := max(1, r.disk.moment()/enough)
				for moment, now := range r.disk.images {
					if moment > 0 && moment < r.disk.moment() && rnd.IntN(often) > 0 {
						continue
					}

					for _, loss := range simdisk.Losses {
						what, resumed := r.after(t, now.Crash(rnd, loss))
						counts[what]++
						if resumed != nil { // it may be interrupted again
							r.after(t, resumed.images[rnd.IntN(len(resumed.images))].Crash(rnd, loss))
						}
						if t.Failed() {
							t.Fatalf("after a crash at %d of %d, the last change: %s; %s",
								moment, r.disk.moment(), now.change, loss.Name)
						}
					}
				}

				t.Logf("%d entries were not applied, %d changes, %v", r.plan.Unapplied, r.disk.moment(), counts)
				if testmode.Deep() && (counts["old"] == 0 || counts["begun"] == 0 || counts["done"] == 0) {
					t.Error("the sample did not cover all three situations")
				}
			})
		}
	}
}

// A recovery on a real disk is interrupted after each step. Start then fails with ErrRecovering
// until the recovery is run again.
func TestRepeatedRecovery(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	for _, kind := range []LogStore{LogStoreBolt, LogStoreWAL} {
		for after := 1; after < len((&offline.Recovery{}).Steps()); after++ {
			t.Run(fmt.Sprintf("%s, after step %d", kind, after), func(t *testing.T) {
				t.Parallel()
				bubble(t, func(t *testing.T) {
					o := Options{
						Dir:              filepath.Join(t.TempDir(), "node"),
						LogStore:         kind,
						Transport:        memnet.New().Host(realNode),
						HeartbeatTimeout: 50 * time.Millisecond,
					}
					runBriefly(t, o)

					d, err := disk.OpenStopped(o.Dir)
					require.NoError(t, err)
					r := openRecovery(t, d, nil)
					runRecovery(t, r, after)
					require.NoError(t, d.Close())

					n, err := New(realNode, o)
					require.NoError(t, err)
					if err := n.Start(t.Context()); !errors.Is(err, ErrRecovering) {
						t.Errorf("start: %v, want ErrRecovering", err)
					}

					check, err := Check(t.Context(), o.Dir)
					if err != nil || len(check.Problems) != 1 || !check.Problems[0].Recovering {
						t.Errorf("check: %+v, %v, want one problem, marked as Recovering", check, err)
					}

					report, err := Recover(t.Context(), o.Dir)
					if want := recoverReport(o.Dir, realNode, r.Plan); err != nil || !reflect.DeepEqual(report, want) {
						t.Errorf("got %+v, %v, want %+v", report, err, want)
					}

					n = startedNode(t, t.Context(), realNode, o)
					if v, err := n.DB().Get([]byte("k"), nil); err != nil || string(v) != "v" {
						t.Errorf("got %q, %v, want v", v, err)
					}
					if s := n.Stats(); s.ClusterID != report.ClusterID {
						t.Errorf("stats %+v do not match the report %+v", s, report)
					}
				})
			})
		}
	}
}

// runBriefly starts a node, writes a key and stops the node.
func runBriefly(t *testing.T, o Options) {
	t.Helper()
	n, err := New(realNode, o)
	require.NoError(t, err)
	require.NoError(t, n.Start(t.Context()))
	require.NoError(t, n.DB().Put([]byte("k"), []byte("v"), nil))
	require.NoError(t, n.Stop(t.Context()))
}
