package permanent_test

import (
	"context"
	"fmt"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/addon/permanent"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/skifftest"
)

func TestMain(m *testing.M) { clustertest.Main(m) }

func TestStoppedNodeIsPermanentOnlyForItsOwnHandles(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := skifftest.New(t, 1)
		reasons := []error{skiff.ErrNotRunning, skiff.ErrFailed, skiff.ErrNodeRemoved, skiff.ErrNodeReplaced}
		for _, stopped := range reasons {
			if !permanent.Is(c.DB(0), stopped) || !permanent.Is(c.DB(0).As("app"), stopped) {
				t.Errorf("a node would retry %q", stopped)
			}

			lostView := fmt.Errorf("%w: %w", skiff.ErrViewLost, stopped)
			timeout := session.GaveUp(context.DeadlineExceeded, stopped)
			for _, err := range []error{lostView, timeout} {
				if permanent.Is(c.Client(), err) {
					t.Errorf("a client would give up after %q", err)
				}
			}
		}
	})
}
