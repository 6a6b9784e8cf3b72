package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

func (p *pair) fill(db *skiff.DB) {
	for i := range 30 {
		p.put(db, fmt.Sprint(i), "old")
	}
}

func (p *pair) wantStop(err error, key, value string) {
	p.t.Helper()
	if diff, ok := errors.AsType[*mirror.DifferenceError](err); !ok || !diff.Diverged {
		p.t.Fatalf("got %v, want a DifferenceError with Diverged", err)
	}
	if got, err := p.target.Get([]byte(key), nil); string(got) != value {
		p.t.Fatalf("the copy has %q, %v, want %q", got, err, value)
	}
}

// One key is far below MaxDeleted, but the copy is its only one.
func TestMirrorKeepsWritesThatAnotherClusterLacks(t *testing.T) {
	testmode.OnlyFull(t)
	for _, key := range []string{"0", "today"} { // an overwrite, and a deletion
		t.Run(key, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				p.fill(p.source)
				p.put(p.source, key, "new")
				require.NoError(p.t, p.once(mirror.Options{}))

				p.source = skifftest.New(p.t, 1).Client()
				p.fill(p.source)
				p.wantStop(p.once(mirror.Options{MaxDeleted: 1}), key, "new")

				require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Replace}))
				require.NoError(p.t, p.once(mirror.Options{Compare: true}))
				p.wantSame("")
			})
		})
	}
}

func TestMirrorRemembersRollback(t *testing.T) {
	testmode.OnlyFull(t)
	for _, first := range []mirror.Options{{}, {Compare: true}} {
		t.Run(fmt.Sprint("compare ", first.Compare), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				from := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
					o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 200, 100*time.Millisecond, 10
				}))
				p := &pair{t: t, ctx: t.Context(), source: from.Client(), target: skifftest.New(t, 1).Client()}
				whileStopped := func(do func(int)) {
					from.Stop(0)
					do(0)
					from.Restart(0)
					from.WaitReady()
					p.source = from.DB(0)
				}

				p.fill(p.source)
				whileStopped(from.CopyDisk)
				p.put(p.source, "0", "new")
				require.NoError(t, p.once(mirror.Options{}))

				whileStopped(from.PutBackDisk)
				p.fill(p.source) // passes the copy's version
				p.wantStop(p.once(first), "0", "new")

				for range 15 { // the source truncates its log, and now answers ErrCompacted
					p.fill(p.source)
				}
				time.Sleep(time.Second)
				p.wantStop(p.once(mirror.Options{}), "0", "new")

				require.NoError(t, p.once(mirror.Options{OnDifference: mirror.Merge}))
				p.put(p.source, "1", "later")
				require.NoError(t, p.once(mirror.Options{Compare: true}))
				p.wantSame("")
			})
		})
	}
}

// The operator has agreed to lose what the copy had at the start, and not what it receives later.
func TestConsentDoesNotCoverLaterRollback(t *testing.T) {
	testmode.OnlyFull(t)
	for name, choice := range map[string]mirror.Choice{"merge": mirror.Merge, "replace": mirror.Replace} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				p.fill(p.source)
				p.from.Stop(0)
				p.from.CopyDisk(0)
				p.from.Restart(0)
				p.from.WaitReady()

				stop := p.start(mirror.Options{OnDifference: choice})
				p.put(p.source, "0", "new")
				p.wantSame("")

				p.from.Stop(0)
				p.from.PutBackDisk(0)
				p.from.Restart(0)
				time.Sleep(5 * time.Minute)
				p.wantStop(stop(), "0", "new")
			})
		})
	}
}

func TestInterruptedMergeKeepsItsKeys(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.fill(p.source)
		p.put(p.source, "today", "new")
		require.NoError(p.t, p.once(mirror.Options{}))

		p.source = skifftest.New(p.t, 1).Client()
		p.fill(p.source)
		ctx, interrupt := context.WithCancel(p.ctx)
		defer interrupt()
		o := mirror.Options{OnDifference: mirror.Merge, OnProgress: func(s mirror.Status) {
			if s.Copying {
				interrupt()
			}
		}}
		if err := mirror.Run(ctx, p.source, mirror.Cluster(p.target), o); !errors.Is(err, context.Canceled) {
			p.t.Fatalf("got %v, want Canceled", err)
		}

		err := p.once(mirror.Options{})
		if diff, ok := errors.AsType[*mirror.DifferenceError](err); !ok || diff.Deletes != 1 {
			p.t.Fatalf("got %v, want a DifferenceError for the key that Merge keeps", err)
		}
	})
}

// The mirror is stopped until the source has compacted the history after the copy's version.
func TestMirrorBehindCompactedHistory(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, test := range map[string]struct {
		rolledBack bool
		clock      time.Duration // of the source
	}{
		"a rollback":                     {rolledBack: true},
		"a rollback with a clock ahead":  {rolledBack: true, clock: time.Hour},
		"no rollback":                    {},
		"no rollback with a clock ahead": {clock: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				from := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
					o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 200, 100*time.Millisecond, 10
				}))
				p := &pair{t: t, ctx: t.Context(), source: from.Client(), target: skifftest.New(t, 1).Client()}
				from.SetClock(0, test.clock)
				time.Sleep(62 * time.Second) // until the leader has read its clock
				p.fill(p.source)
				require.NoError(t, p.once(mirror.Options{}))
				from.CopyDisk(0)
				p.fill(p.source)
				p.put(p.source, "0", "new")
				require.NoError(t, p.once(mirror.Options{}))

				time.Sleep(time.Minute)
				if test.rolledBack {
					from.Kill(0)
					from.PutBackDisk(0)
					from.Restart(0)
					from.WaitReady()
					time.Sleep(time.Second)
				}
				for range 15 {
					p.fill(p.source)
				}
				time.Sleep(time.Second)

				err := p.once(mirror.Options{})
				if test.rolledBack {
					p.wantStop(err, "0", "new")
				} else {
					require.NoError(t, err)
					p.wantSame("")
				}
			})
		})
	}
}
