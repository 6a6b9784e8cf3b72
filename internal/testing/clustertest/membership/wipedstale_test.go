package membership_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
)

func staleGet(t *testing.T, node *skiff.Node) error {
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	_, err := node.DB().WithConsistency(skiff.StaleReads).WithContext(ctx).Get([]byte("k"), nil)
	return err
}

// The readmission needs both other voters, so the wiped member stays empty while one is down.
func TestStaleReadsWaitAtAWipedMember(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		clustertest.MustPut(t, c.Node(0).DB(), "k", "v")
		c.Stop(0)
		c.Stop(1)
		c.Wipe(0)
		wiped := c.Start(0)
		time.Sleep(2 * time.Second) // node 2 reports that the cluster exists
		if err := staleGet(t, wiped); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the read to wait", err)
		}
		c.Start(1)
		clustertest.WantValue(t, wiped.DB().WithConsistency(skiff.StaleReads), "k", "v")
	})
}

// Nodes that wait for their initial members may have lost their disks, so they deny no key.
func TestStaleReadsWaitForTheBootstrap(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, nil)
		first := c.Start(0)
		c.Start(1)
		time.Sleep(5 * time.Second)
		if err := staleGet(t, first); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the read to wait", err)
		}

		c.Start(2)
		c.WaitReady()
		if err := staleGet(t, first); !errors.Is(err, skiff.ErrNotFound) {
			t.Errorf("got %v, want ErrNotFound", err)
		}
	})
}
