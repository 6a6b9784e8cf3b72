package recovery_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/backup"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/payload"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Two of three nodes are lost. The third node is recovered, with all acknowledged writes that it
// had. If the old members return, they do not get its writes.
func TestRecover(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, mode.Change)
				oldID := c.WantOneCluster()
				values := map[string]string{}
				for i := range 20 {
					key := fmt.Sprint("key", i)
					values[key] = c.Put(i%3, key)
				}
				c.WantEverywhere("key0", values["key0"]) // each node has applied all writes
				applied := c.Node(0).Stats().AppliedIndex
				for i := range c.Nodes {
					c.StopAbruptly(i)
				}

				report := c.Recover(0)
				if report.Dir != c.DirOf(0) || report.Address != c.Addrs[0] {
					t.Errorf("got directory %s of %s, want %s of %s", report.Dir, report.Address, c.DirOf(0), c.Addrs[0])
				}
				if want := slices.Sorted(slices.Values(c.Addrs)); !slices.Equal(report.OldMembers, want) {
					t.Errorf("got the old members %v, want %v", report.OldMembers, want)
				}
				if report.OldClusterID != oldID {
					t.Errorf("got the old cluster ID %s, want %s", report.OldClusterID, oldID)
				}
				if report.ClusterID == oldID {
					t.Errorf("got the cluster ID %s again, want a new one", report.ClusterID)
				}

				if report.AppliedIndex != applied {
					t.Errorf("got applied index %d, want %d", report.AppliedIndex, applied)
				}
				if report.LastIndex < applied {
					t.Errorf("got last index %d, want at least the applied index %d", report.LastIndex, applied)
				}
				if report.LastTerm == 0 {
					t.Error("got last term 0, want at least 1")
				}

				refused := c.Refusals(0)
				c.Start(0)
				if id := c.WantOneCluster(); id != report.ClusterID {
					t.Errorf("the cluster is %s, want %s", id, report.ClusterID)
				}
				for key, value := range values {
					c.WantEverywhere(key, value)
				}
				c.Put(0, "key0")
				if applied := c.Node(0).Stats().AppliedIndex; applied <= report.LastIndex {
					t.Errorf("got applied index %d, want more than the old cluster's last index %d", applied, report.LastIndex)
				}

				// Neither one nor two old members continue the old cluster.
				c.Start(1)
				refused()
				c.WantOnly("key19", values["key19"], []int{0}, nil)
				c.Start(2)
				if err := c.WaitProblem(2); !errors.Is(err, skiff.ErrPeersDisagree) {
					t.Errorf("an old member: got %v, want ErrPeersDisagree", err)
				}
				after := c.Put(0, "after")
				c.WantOnly("after", after, []int{0}, []int{1, 2})

				// The new cluster can be restarted, and writes a log of its own.
				c.StopAbruptly(0)
				c.Check(0)
				if t.Failed() {
					return
				}
				c.Start(0)
				c.WantOnly("after", after, []int{0}, []int{1, 2})
				c.Snapshot(0)
				c.Stop(0)
				c.Check(0)
			})
		})
	}
}

// A directory that was restored or recovered for a member's address accepts no writes while that
// member's cluster is running.
func TestRestoreBesideRunningCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, remake := range map[string]func(c *clustertest.Cluster, file []byte){
		"restore": func(c *clustertest.Cluster, file []byte) {
			c.Wipe(2)
			_, err := backup.Restore(clustertest.Context(c.T), bytes.NewReader(file), c.Addrs[2], c.DirOf(2))
			require.NoError(c.T, err)
		},
		"recover": func(c *clustertest.Cluster, _ []byte) { c.Recover(2) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				value := c.Put(0, "k")
				c.WantEverywhere("k", value)
				c.ChangeNode = func(_ int, o *skiff.Options) { o.Peers = nil } // as 'skiff restore' advises; with Peers, Start would fail

				var file bytes.Buffer
				_, err := c.Node(0).DB().Cluster().Backup(clustertest.Context(t), &file)
				require.NoError(t, err)
				c.Stop(2)
				remake(c, file.Bytes())
				time.Sleep(time.Minute) // the other nodes must still dial often enough

				refused := func() {
					t.Helper()
					ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
					defer cancel()
					if err := c.Node(2).WaitReady(ctx); !errors.Is(err, skiff.ErrPeersDisagree) ||
						!strings.Contains(err.Error(), "skiff leave "+c.Addrs[2]) {
						t.Errorf("beside the cluster: got %v, want ErrPeersDisagree with 'skiff leave %s'", err, c.Addrs[2])
					}
					if err := c.Node(2).DB().WithContext(ctx).Put([]byte("k"), nil, nil); err == nil {
						t.Error("it takes writes beside the cluster")
					}
				}

				for range 2 {
					c.Start(2)
					refused()
					c.Stop(2)
				}
				c.Start(2)
				refused()

				leader := c.LeaderAmong(0, 1)
				c.Stop(leader) // the cluster is briefly without a leader
				time.Sleep(time.Second)
				c.Start(leader)
				refused()

				require.NoError(t, c.Node(0).Leave(clustertest.Context(t), c.Addrs[2]))
				clustertest.Until(t, "the node serves", func() bool { return c.Node(2).WaitReady(clustertest.Context(t)) == nil })
				after := c.Put(2, "after")
				c.WantOnly("k", value, []int{0, 1, 2}, nil)
				c.WantOnly("after", after, []int{2}, []int{0, 1})
			})
		})
	}
}

// A recovered node waits briefly for the old cluster to contact it, and only at its first start.
// Once it has served, it keeps serving when the old members return.
func TestRecoveredNodeServesAlone(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)
		for i := range c.Nodes {
			c.Stop(i)
		}
		c.Start(1) // it has no leader
		c.Recover(0)

		for start, most := range []time.Duration{4 * time.Second, time.Second} {
			begun := time.Now()
			c.Start(0)
			require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
			if took := time.Since(begun); took > most {
				t.Errorf("start %d takes %v, want at most %v", start, took, most)
			}
			c.Stop(0)
		}

		c.Start(2)
		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		c.WantOnly("after", c.Put(0, "after"), []int{0}, []int{1, 2})
	})
}

// The other nodes join the recovered cluster with empty directories, by Join or AwaitJoin. The
// cluster then works like the old cluster.
func TestJoinRecoveredCluster(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)
		for i := range c.Nodes {
			c.StopAbruptly(i)
		}

		c.Recover(0)
		c.Start(0)

		c.Wipe(1)
		c.Joiners[1] = func(o *skiff.Options) { o.Join = []string{c.Addrs[0]} }
		c.Start(1)
		c.Wipe(2)
		c.Joiners[2] = clustertest.Standby
		c.Start(2)
		c.Join(0, 2)
		c.Join(0, 1) // waits until the node is a voter
		c.WantMembers([]int{0, 1, 2}, nil)
		c.WantEverywhere("k", value)

		c.StopAbruptly(0)
		c.WantEverywhere("k", c.Put(1, "k"))
		c.Start(0)
		c.WaitReady()
		c.WantSameState()
	})
}

// Recovering the old leader applies and reports the uncommitted entries that only it had. Entries
// that the other nodes committed without it are lost.
func TestRecoverReportsMissingData(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) {
					mode.Change(o)
					o.HeartbeatTimeout = time.Second // prevents unwanted elections
				})
				leader := c.WaitLeader()
				value := c.Put(leader, "k")

				large := payload.Incompressible(64 << 10)
				others := []int{(leader + 1) % 3, (leader + 2) % 3}
				alone := make(chan struct{})
				cut := sync.OnceFunc(func() {
					c.Net.Partition(c.Addrs, []string{c.Addrs[leader]}, []string{c.Addrs[others[0]], c.Addrs[others[1]]})
					close(alone)
				})
				c.Net.OnWrite(func(from, _ string, size int) {
					if from == c.Addrs[leader] && size > len(large)/2 { // the entry is already in the leader's log
						cut()
					}
				})

				outcome := make(chan error)
				db := c.Node(leader).DB()
				go func() { outcome <- db.Put([]byte("uncertain"), large, nil) }()
				<-alone
				c.StopAbruptly(leader)
				if err := <-outcome; !errors.Is(err, skiff.ErrUnknownOutcome) {
					t.Fatalf("%v, want ErrUnknownOutcome", err)
				}

				c.Put(others[0], "lost")
				for i := range c.Nodes {
					c.StopAbruptly(i)
				}
				c.Net.Heal()

				// Before the recovery, Check shows which node has more of the acknowledged writes.
				mine, theirs := c.Check(leader), c.Check(others[0])
				if mine.LogLastTerm >= theirs.LogLastTerm || mine.LogLastTerm == 0 {
					t.Errorf("the old leader's log ends with term %d, want more than 0 and less than another node's %d",
						mine.LogLastTerm, theirs.LogLastTerm)
				}

				report := c.Recover(leader)
				if report.LastIndex != mine.LogLast || report.LastTerm != mine.LogLastTerm {
					t.Errorf("got report %+v, want the last index and term of %+v", report, mine)
				}
				if report.Unapplied == 0 || report.LastIndex < report.AppliedIndex+report.Unapplied {
					t.Errorf("got %+v, want unapplied entries, within LastIndex", report)
				}

				c.Start(leader)
				c.WantEverywhere("k", value)
				c.WantEverywhere("uncertain", string(large))
				c.WantOnly("lost", "", nil, []int{leader})
			})
		})
	}
}

// A node that was readmitted after losing its disk can be recovered like any other node. Recover
// drops the index of the admission entry, which has no meaning in the new cluster.
func TestRecoverAReadmittedNode(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.StopAbruptly(0)
		c.Wipe(0)
		c.Start(0)
		c.WantEverywhere("k", value)

		for i := range c.Nodes {
			c.StopAbruptly(i)
		}
		if !strings.Contains(c.Identity(0), "admitted_index") {
			t.Fatalf("the node was not admitted again: %s", c.Identity(0))
		}

		c.Recover(0)
		if strings.Contains(c.Identity(0), "admitted_index") {
			t.Errorf("the node still waits for an entry of the old cluster: %s", c.Identity(0))
		}

		c.Start(0)
		c.WaitReady()
		c.WantEverywhere("k", value)
	})
}

// A recovery that is impossible returns the reason, and changes nothing.
func TestRecoverRefuses(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { clustertest.ManualSnapshots(o); o.LogStore = skiff.LogStoreBolt })
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)

		refuse := func(dir string, want error, text string) {
			t.Helper()
			before := filesIn(t, dir)
			_, err := skiff.Recover(clustertest.Context(t), dir)
			if !errors.Is(err, want) || !strings.Contains(err.Error(), text) ||
				strings.Contains(err.Error(), "move the data directory away") {
				t.Errorf("got %v, want %v with %q, and no advice to move the directory away", err, want, text)
			}
			if after := filesIn(t, dir); !slices.Equal(after, before) {
				t.Errorf("%v: the directory held %q, and holds %q", want, before, after)
			}
		}

		refuse(c.DirOf(0), skiff.ErrInUse, fmt.Sprint(os.Getpid()))
		refuse(t.TempDir(), skiff.ErrMismatch, "not the data directory")
		refuse(filepath.Join(t.TempDir(), "missing"), skiff.ErrMismatch, "not the data directory")

		c.Snapshot(0, 1, 2)
		for i := range c.Nodes {
			c.Stop(i)
		}
		c.Wipe(1)
		c.Start(1) // it finds no other node
		c.Stop(1)
		if _, err := skiff.Recover(clustertest.Context(t), c.DirOf(1)); !errors.Is(err, skiff.ErrNotMember) ||
			!strings.Contains(err.Error(), "neither log nor state") {
			t.Errorf("of a directory without anything: %v, want ErrNotMember", err)
		}

		ended, cancel := context.WithCancel(context.Background())
		cancel()
		if _, err := skiff.Recover(ended, c.DirOf(0)); !errors.Is(err, context.Canceled) {
			t.Errorf("%v, want the context's error", err)
		}

		file := filepath.Join(c.DirOf(2), "raft", "log.db")
		data, err := os.ReadFile(file)
		require.NoError(t, err)
		for i := range data[:16<<10] {
			data[i] ^= 0xff
		}
		require.NoError(t, os.WriteFile(file, data, 0o600))
		refuse(c.DirOf(2), skiff.ErrCorrupt, file)

		c.Start(0) // the directory is unchanged
		c.RecoverFails(0)
		c.Stop(0)
		c.Recover(0)
		c.Start(0)
		c.WantEverywhere("k", value)
	})
}

// filesIn lists files with their content, without the lock file.
func filesIn(t *testing.T, dir string) (files []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d os.DirEntry, err error) error {
		if os.IsNotExist(err) {
			return nil
		}
		if err != nil || d.IsDir() || strings.HasPrefix(d.Name(), "LO") {
			return err
		}
		data, err := os.ReadFile(path)
		files = append(files, fmt.Sprintf("%s: %d bytes, %x", path, len(data), sha256.Sum256(data)))
		return err
	})
	require.NoError(t, err)
	return files
}

// A directory is recovered repeatedly while an old member that lists the node is still running. The
// node must not mistake that member for another cluster to which it belongs.
func TestRecoverTwice(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		value := c.Put(0, "k")
		c.WantEverywhere("k", value)
		for i := range c.Nodes {
			c.StopAbruptly(i)
		}

		c.Start(1)
		for range 3 {
			c.Recover(0)
		}

		c.Start(0)
		require.NoError(t, c.Node(0).WaitReady(clustertest.Context(t)))
		c.WantOnly("k", value, []int{0}, nil)
	})
}
