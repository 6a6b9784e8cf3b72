package recovery_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A running member finds damage in its Raft log. It stops itself with an error that explains the
// repair, and the other nodes continue. After the repair it is a full member again.
func TestRepairOfDamagedLog(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for _, mode := range clustertest.StoreModes[:2] {
		t.Run(mode.Name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, func(o *skiff.Options) {
					mode.Change(o)
					o.HeartbeatTimeout = time.Second // it must stay the leader, on a busy machine too
				})
				sick := c.WaitLeader()
				away := (sick + 1) % 3
				c.Net.Partition(c.Addrs, []string{c.Addrs[away]}, []string{c.Addrs[sick], c.Addrs[(sick+2)%3]})

				c.Put(sick, "damaged")
				for i := range 150 { // more entries than the log keeps in memory
					c.Put(sick, fmt.Sprint(i))
				}
				file := flipInLog(t, filepath.Join(c.Dir, fmt.Sprint(sick)), "damaged by")

				n := c.Node(sick)
				c.Net.Heal() // the leader must read the entry to send it
				select {
				case <-n.Done():
				case <-clustertest.Context(t).Done():
					t.Fatal("the node is still running")
				}

				err := n.Err()
				if !errors.Is(err, skiff.ErrFailed) || !errors.Is(err, skiff.ErrCorrupt) {
					t.Errorf("the node stopped with %v, want ErrFailed and ErrCorrupt", err)
				} else if !strings.Contains(err.Error(), file) || !strings.Contains(err.Error(), "move the data directory away") {
					t.Errorf("the node stopped with %q, want %s and the repair advice in it", err, file)
				}

				value := c.Put(away, "k")
				c.Stop(sick)
				report, err := skiff.Check(clustertest.Context(t), filepath.Join(c.Dir, fmt.Sprint(sick)))
				if err != nil || len(report.Problems) == 0 || !strings.HasPrefix(report.Problems[0].File, file) {
					t.Errorf("Check: got %v, %v; want a first problem in %s", report.Problems, err, file)
				}

				c.Wipe(sick)
				c.Start(sick)
				c.WantOneCluster()
				c.WantEverywhere("k", value)
				c.WantSameState()
				c.StopAbruptly(away) // the repaired node's vote is needed
				c.WantEverywhere("again", c.Put(sick, "again"))
			})
		})
	}
}

// flipInLog flips a byte in each occurrence of a text in the log of a node, and returns the name of
// the log file.
func flipInLog(t *testing.T, dir, text string) string {
	t.Helper()
	place := filepath.Join(dir, "raft", "log.db")
	files, err := filepath.Glob(filepath.Join(dir, "raft", "wal", "*.wal"))
	require.NoError(t, err)
	if len(files) > 0 {
		place = filepath.Join(dir, "raft", "wal")
	} else {
		files = []string{place}
	}

	found := false
	for _, file := range files {
		f, err := os.OpenFile(file, os.O_RDWR, 0)
		require.NoError(t, err)
		data := make([]byte, 1<<20)
		n, _ := f.ReadAt(data, 0)
		for at := 0; ; at++ {
			i := bytes.Index(data[at:n], []byte(text))
			if i < 0 {
				break
			}
			at += i
			found = true
			if _, err := f.WriteAt([]byte{text[0] ^ 1}, int64(at)); err != nil {
				t.Fatal(err)
			}
		}
		require.NoError(t, f.Close())
	}

	if !found {
		t.Fatal("the entry is not in the log")
	}
	return place
}
