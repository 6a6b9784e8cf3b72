package life_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// After the signal, the function can still write. Then the node leaves, which needs a new context.
func TestRunStopsAfterItsFunction(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		node := c.NewNode(c.Reserve(func(o *skiff.Options) { o.Join, o.LeaveOnStop = c.Addrs[:1], true }))
		ctx, signal := context.WithCancel(t.Context())

		require.NoError(t, node.Run(ctx, func(ctx context.Context) error {
			require.NoError(t, node.WaitReady(ctx))
			if node.Run(ctx, nil) == nil {
				t.Error("a second Run succeeded")
			}
			signal()
			require.NoError(t, node.DB().Put([]byte("late"), nil, nil))
			return ctx.Err()
		}))
		c.WantMembers([]int{0, 1, 2}, nil)
	})
}

// An error would make the supervisor restart a program that was asked to stop.
func TestRunOnlyLogsTheVoteThatStays(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		c.Stop(0)
		c.Options.LeaveOnStop = true
		node := c.NewNode(0)

		require.NoError(t, node.Run(t.Context(), func(ctx context.Context) error {
			require.NoError(t, node.WaitReady(ctx))
			c.Isolate(0)
			return nil
		}))

		if err := node.Stop(t.Context()); !errors.Is(err, skiff.ErrStillVoter) {
			t.Errorf("Stop: got %v, want ErrStillVoter", err)
		}
	})
}

func TestRunResult(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	errOwn := errors.New("the function's own error")
	leave := func(ctx context.Context, node *skiff.Node, _ string) error { return node.Leave(ctx, node.Address()) }
	stop := func(ctx context.Context, node *skiff.Node, _ string) error {
		return node.Stop(context.WithoutCancel(ctx))
	}

	for name, test := range map[string]struct {
		do   func(ctx context.Context, node *skiff.Node, dir string) error // the function returns its error
		late error                                                         // or this, after its context is done
		want error
	}{
		"error": {
			do:   func(context.Context, *skiff.Node, string) error { return errOwn },
			want: errOwn,
		},
		"failed": {
			do:   func(_ context.Context, _ *skiff.Node, dir string) error { return os.Rename(dir, dir+".away") },
			want: skiff.ErrFailed,
		},
		"stopped":             {do: stop},
		"stopped, then error": {do: stop, late: errOwn},
		"left":                {do: leave},
		"left, then error":    {do: leave, late: errOwn}, // a restart would undo the removal
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, nil)
				i := c.Reserve(func(o *skiff.Options) { o.Join = c.Addrs[:1] })
				node := c.NewNode(i)

				err := node.Run(t.Context(), func(ctx context.Context) error {
					require.NoError(t, node.WaitReady(ctx))
					if err := test.do(ctx, node, c.DirOf(i)); err != nil {
						return err
					}
					<-ctx.Done()
					return cmp.Or(test.late, context.Cause(ctx))
				})

				if !errors.Is(err, test.want) {
					t.Errorf("Run returned %v, want %v", err, test.want)
				}
				if node.Err() == nil {
					t.Error("the node still runs")
				}
			})
		})
	}
}

// A failure that is joined with the cancellation causes no restart, but must not vanish.
func TestRunLogsJoinedFailure(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		var logged strings.Builder
		c := clustertest.Prepare(t, 1, nil)
		c.ChangeNode = func(_ int, o *skiff.Options) { o.Logger = slog.New(slog.NewTextHandler(&logged, nil)) }
		ctx, signal := context.WithCancel(t.Context())

		require.NoError(t, c.NewNode(0).Run(ctx, func(ctx context.Context) error {
			signal()
			return errors.Join(ctx.Err(), errors.New("close the export file"))
		}))
		if !strings.Contains(logged.String(), "close the export file") {
			t.Errorf("the log lacks the failure:\n%s", &logged)
		}
	})
}

func TestRunReturnsErrorOfStart(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		if err := c.NewNode(0).Run(t.Context(), nil); err == nil {
			t.Error("Run returned nil, although another node has the directory and the address")
		}
	})
}

func TestRunStopsAfterPanic(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		node := clustertest.Prepare(t, 1, nil).NewNode(0)
		defer func() {
			if recover() != "bug" || node.Err() == nil {
				t.Error("the panic is lost, or the node still runs")
			}
		}()
		_ = node.Run(t.Context(), func(context.Context) error { panic("bug") })
	})
}

// Expect may be len(Peers) although Peers omits the node. The bootstrap still needs all nodes.
func TestExpectWithoutSelf(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.Prepare(t, 3, func(o *skiff.Options) { o.Expect = 2 }) // each node lists the other two
		c.Start(0)
		c.Start(1)
		c.WantNoLeader()
		c.Start(2)
		c.WaitReady()
	})
}

// A replacement has the original Peers, which omit it. It needs Join only for its first start.
func TestReplacementRestartsWithoutJoin(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, nil)
		join := c.AddrsOf(0)
		replacement := c.Add(func(o *skiff.Options) { o.Peers, o.Expect, o.Join = c.AddrsOf(0, 1, 2), 3, join })
		c.WaitReady()
		c.Stop(2)
		c.Leave(0, 2)

		c.Stop(replacement)
		join = nil
		c.Start(replacement)

		c.WaitReady()
		c.WantMembers([]int{0, 1, replacement}, nil)
	})
}
