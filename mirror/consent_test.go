package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

func (p *pair) promote(into string) {
	p.t.Helper()
	require.NoError(p.t, mirror.Promote(p.ctx, mirror.Cluster(p.target), []byte(into), false /* incomplete */))
}

// A stored Replace waits for the source to return. A promotion in the meantime cancels it.
func TestPromotionCancelsStoredChoice(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, pending := range map[string]mirror.Stored{
		"of the same keys": {Prefix: []byte("eu/"), OnDifference: mirror.Replace},
		"of a wider range": {OnDifference: mirror.Replace},
		"to merge":         {Prefix: []byte("eu/"), OnDifference: mirror.Merge},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				defer p.serve()()
				p.put(p.source, "eu/a", "1")
				p.add(mirror.Stored{Prefix: []byte("eu/")})
				time.Sleep(10 * time.Second)

				p.from.Kill(0)
				p.add(pending)
				time.Sleep(10 * time.Second)
				p.promote("eu/")
				p.put(p.target, "eu/a", "promoted", "eu/b", "promoted")
				time.Sleep(10 * time.Second)

				p.from.Restart(0)
				time.Sleep(time.Minute)
				p.wantTarget(map[string]string{"eu/a": "promoted", "eu/b": "promoted"})
			})
		})
	}
}

// The source returns right after the promotion, before the leader has reread the stored mirror.
func TestPromotionCancelsChoiceOfAConnectingMirror(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1")
		require.NoError(t, p.once(mirror.Options{}))
		p.add(mirror.Stored{OnDifference: mirror.Replace})

		failOver := sync.OnceFunc(func() {
			p.promote("")
			p.put(p.target, "a", "promoted")
		})
		dial := func(ctx context.Context, nodes []string) (*skiff.DB, error) {
			failOver()
			return skiff.Dial(ctx, nodes, skiff.DialOptions{Transport: p.from.Transport("mirror")})
		}
		ctx, cancel := context.WithTimeout(p.ctx, time.Minute)
		defer cancel()
		_ = mirror.Serve(ctx, p.to.Node(0), dial, nil) // until the timeout

		p.wantTarget(map[string]string{"a": "promoted"})
	})
}

func TestPromotionCancelsChoiceOfAStartingRun(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a", "1")
		require.NoError(t, p.once(mirror.Options{}))
		p.from.Pause(0)
		stop := p.start(mirror.Options{OnDifference: mirror.Replace})
		time.Sleep(time.Second)

		p.promote("")
		p.put(p.target, "a", "promoted")
		p.from.Resume(0)
		time.Sleep(time.Minute)

		if err := stop(); !errors.Is(err, mirror.ErrPromoted) {
			p.t.Errorf("got %v, want ErrPromoted", err)
		}
		p.wantTarget(map[string]string{"a": "promoted"})
	})
}

// A run waits for its source, while a copy of more or fewer keys is promoted, or promoted again.
func TestPromotionCancelsChoiceOfAnOverlappingRun(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, c := range map[string]struct {
		copied, waiting string // the prefixes
		wasPromoted     bool
	}{
		"a narrower copy":       {copied: "eu/", waiting: ""},
		"a wider copy":          {copied: "", waiting: "eu/"},
		"a narrower copy again": {copied: "eu/", waiting: "", wasPromoted: true},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				p.put(p.source, "eu/a", "1")
				require.NoError(p.t, p.once(mirror.Options{Prefix: []byte(c.copied)}))
				if c.wasPromoted {
					p.promote(c.copied)
				}
				p.from.Pause(0)
				stop := p.start(mirror.Options{Prefix: []byte(c.waiting), OnDifference: mirror.Replace})
				time.Sleep(time.Second)

				p.promote(c.copied)
				p.put(p.target, "eu/a", "promoted")
				p.from.Resume(0)
				time.Sleep(time.Minute)

				if err := stop(); !errors.As(err, new(*mirror.DifferenceError)) {
					p.t.Errorf("got %v, want a DifferenceError", err)
				}
				p.wantTarget(map[string]string{"eu/a": "promoted"})
			})
		})
	}
}

// A run claims its range by a compare-and-swap on its own record, which does not notice the
// promotion of a narrower copy. OnProgress reports the claim.
func TestPromotionCancelsChoiceOfAClaimingRun(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "eu/a", "1")
		require.NoError(t, p.once(mirror.Options{Prefix: []byte("eu/")}))
		p.promote("eu/")
		p.put(p.target, "eu/a", "promoted")

		callOff := sync.OnceFunc(func() { p.promote("eu/") })
		err := p.once(mirror.Options{OnDifference: mirror.Replace, OnProgress: func(mirror.Status) { callOff() }})

		if !errors.As(err, new(*mirror.DifferenceError)) {
			p.t.Errorf("got %v, want a DifferenceError", err)
		}
		p.wantTarget(map[string]string{"eu/a": "promoted"})
		p.put(p.target, "eu/b", "writable")
	})
}

// The promotion of other keys does not concern a run.
func TestChoiceOutlivesAnUnrelatedPromotion(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "eu/a", "1", "us/a", "1")
		p.put(p.target, "us/a", "old")
		require.NoError(t, p.once(mirror.Options{Prefix: []byte("eu/")}))
		p.from.Pause(0)
		stop := p.start(mirror.Options{Prefix: []byte("us/"), OnDifference: mirror.Replace})
		time.Sleep(time.Second)

		p.promote("eu/")
		p.from.Resume(0)
		time.Sleep(time.Minute)

		_ = stop() // the run follows its source until now
		p.wantTarget(map[string]string{"eu/a": "1", "us/a": "1"})
	})
}

// A stored mirror keeps its Into when its Prefix changes. The advice to replace says what that means.
func TestAdviceAfterAChangeOfPrefix(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ prefix, wantFrom, wantTo string }{
		{prefix: "conf/", wantFrom: "conf/eu/", wantTo: "conf/eu/eu/"},
		{prefix: "conf/eu/fr/", wantFrom: "conf/eu/fr/", wantTo: "conf/eu/"},
		{prefix: "users/", wantFrom: "users/", wantTo: "conf/eu/"},
	} {
		t.Run(c.prefix, func(t *testing.T) {
			run(t, 1, func(p *pair) {
				p.put(p.source, "conf/eu/fr/a", "1")
				require.NoError(p.t, p.once(mirror.Options{Prefix: []byte("conf/eu/")}))

				err := p.once(mirror.Options{Prefix: []byte(c.prefix), Into: []byte("conf/eu/"), Compare: true})

				if !errors.As(err, new(*mirror.DifferenceError)) {
					p.t.Fatalf("got %v, want a DifferenceError", err)
				}
				for _, want := range []string{fmt.Sprintf("under %q to %q", c.wantFrom, c.wantTo), "--into"} {
					if !strings.Contains(err.Error(), want) {
						p.t.Errorf("got %q, want it to contain %q", err, want)
					}
				}
			})
		})
	}
}

// A repeated promotion changes nothing but PromotedAt.
func TestPromoteAgain(t *testing.T) {
	run(t, 1, func(p *pair) {
		status := func() mirror.Status {
			all, err := mirror.Statuses(p.ctx, mirror.Cluster(p.target))
			require.NoError(t, err)
			return all[0]
		}
		into := []byte("copy/")
		require.NoError(t, p.once(mirror.Options{Into: into}))
		stopped := status().Stopped
		time.Sleep(time.Second)
		p.promote("copy/")
		first := status()
		if !first.Stopped.Equal(stopped) {
			t.Fatalf("the mirror has stopped at %v, want %v as before the promotion", first.Stopped, stopped)
		}
		require.NoError(t, p.target.Owners().Put(into, []byte("another program"), nil))
		time.Sleep(time.Second)

		p.promote("copy/")

		if second := status(); !second.PromotedAt.After(first.PromotedAt) {
			t.Errorf("got the promotion time %v, want one after %v", second.PromotedAt, first.PromotedAt)
		}
		if owned, err := p.target.Owners().Has(into, nil); !owned {
			t.Errorf("the range has lost its owner (%v)", err)
		}
	})
}

// wantRepeated runs a mirror whose choice an earlier run has made, and returns the state to accept.
func (p *pair) wantRepeated(o mirror.Options) string {
	p.t.Helper()
	err := p.once(o)
	repeated, ok := errors.AsType[*mirror.RepeatedChoiceError](err)
	if !ok {
		p.t.Fatalf("got %v, want a RepeatedChoiceError", err)
	}
	return repeated.State
}

// onceConfirmed is once for a choice that an earlier run has made.
func (p *pair) onceConfirmed(o mirror.Options) error {
	p.t.Helper()
	o.Accept = p.wantRepeated(o)
	return p.once(o)
}

// A service has a choice in its configuration, and is restarted after each event.
func TestLeftOverChoice(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	events := map[string]func(p *pair){
		"promotion": func(p *pair) {
			p.promote("")
			p.put(p.target, "k", "only copy")
		},
		"other cluster": func(p *pair) {
			p.put(p.source, "k", "only copy")
			require.NoError(p.t, p.once(mirror.Options{}))
			p.source = skifftest.New(p.t, 1).Client()
		},
	}

	for name, event := range events {
		for _, choice := range []mirror.Choice{mirror.Merge, mirror.Replace} {
			t.Run(fmt.Sprint(name, " ", choice), func(t *testing.T) {
				run(t, 1, func(p *pair) {
					o := mirror.Options{OnDifference: choice}
					require.NoError(p.t, p.once(o))

					for range 2 { // the second time, Accept is left over too
						event(p)
						p.put(p.source, "k", "source")
						state := p.wantRepeated(o)
						p.wantRepeated(o)
						p.wantTarget(map[string]string{"k": "only copy"})

						o.Accept = state
						require.NoError(p.t, p.once(o))
						p.wantTarget(map[string]string{"k": "source"})
					}
				})
			})
		}
	}
}

// A periodic Merge keeps the target's own keys, and copies the source's later deletions.
func TestMergeIsUsedOnce(t *testing.T) {
	run(t, 1, func(p *pair) {
		o := mirror.Options{OnDifference: mirror.Merge}
		p.put(p.target, "own", "kept")
		p.put(p.source, "k", "1", "deleted", "1")
		require.NoError(p.t, p.once(o))

		p.put(p.source, "k", "2")
		require.NoError(p.t, p.source.Delete([]byte("deleted"), nil))
		require.NoError(p.t, p.once(o))
		p.wantTarget(map[string]string{"own": "kept", "k": "2"})
	})
}

func TestReplaceLiftsTheGuardOnce(t *testing.T) {
	run(t, 1, func(p *pair) {
		o := mirror.Options{OnDifference: mirror.Replace, Compare: true}
		p.put(p.source, "k", "1")
		require.NoError(p.t, p.once(o))

		require.NoError(p.t, p.source.Delete([]byte("k"), nil))
		o.Accept = p.wantRepeated(o)
		p.wantTarget(map[string]string{"k": "1"})

		require.NoError(p.t, p.once(o))
		p.wantTarget(map[string]string{})
	})
}

func TestReplaceAfterMergeAsksForAccept(t *testing.T) {
	run(t, 1, func(p *pair) {
		replace := mirror.Options{OnDifference: mirror.Replace}
		require.NoError(p.t, p.once(replace))
		p.promote("")
		p.put(p.target, "own", "1")
		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Merge}))

		require.NoError(p.t, p.onceConfirmed(replace))
		p.wantTarget(map[string]string{})
	})
}

func TestChoiceHoldsUntilItsComparisonIsComplete(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.target, "own", "1")
		ctx, interrupt := context.WithCancel(p.ctx)
		defer interrupt()
		o := mirror.Options{OnDifference: mirror.Replace, OnProgress: func(s mirror.Status) {
			if s.Copying {
				interrupt()
			}
		}}
		if err := mirror.Run(ctx, p.source, mirror.Cluster(p.target), o); !errors.Is(err, context.Canceled) {
			p.t.Fatalf("got %v, want Canceled", err)
		}

		require.NoError(p.t, p.once(mirror.Options{OnDifference: mirror.Replace}))
		p.wantTarget(map[string]string{})
	})
}
