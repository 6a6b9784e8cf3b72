package link_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// waitingPair is two linked clusters. a has written "9999" to a key that is hot in b, so the
// resolution of Greatest cannot be stored in b.
type waitingPair struct {
	a, b, remote *skiff.DB // remote is b, as the link reaches it
	options      link.Options
	version      uint64 // of the write in a
	written      time.Time
	pause        func() // stops the writes in b
}

func withWaitingKey(t *testing.T, test func(t *testing.T, p waitingPair)) {
	for name, group := range map[string]func([]byte) []byte{"key": nil, "group": byFirstByte} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b := remoteCluster(t, wanDelay)
				p := waitingPair{
					a:       skifftest.New(t, 1).DB(0),
					b:       b.DB(0),
					remote:  b.Client(),
					options: link.Options{Resolve: link.Greatest, Group: group},
				}
				require.NoError(t, link.Sync(t.Context(), p.a, p.remote, p.options))

				p.pause, p.written = keepPutting(t, p.b, "k"), time.Now()
				var err error
				p.version, err = p.a.PutIfAbsent(t.Context(), []byte("k"), []byte("9999"))
				require.NoError(t, err)
				test(t, p)
			})
		})
	}
}

// The status names a waiting key, and the lag of its direction includes it. Other keys continue.
func TestWaitingKeyIsReported(t *testing.T) {
	testmode.OnlyFull(t)
	withWaitingKey(t, func(t *testing.T, p waitingPair) {
		stop := runLink(t, p.a, p.remote, p.options)
		time.Sleep(5 * time.Second)
		put(t, p.a, "other", "v")
		time.Sleep(7 * time.Second)

		s := stop()
		if s.A.Waiting != 1 {
			t.Errorf("%d keys wait in direction A, want 1", s.A.Waiting)
		}
		if grouped := p.options.Group != nil; s.A.Hot == nil || string(s.A.Hot.Key) != "k" || s.A.Hot.Group != grouped {
			t.Errorf("the hot key is %+v, want k with Group = %t", s.A.Hot, grouped)
		}
		if s.A.Version >= p.version || s.A.Current.After(p.written) {
			t.Errorf("the status has passed the write of version %d at %v: %+v", p.version, p.written, s.A)
		}
		if s.B.Waiting != 0 || time.Since(s.B.Current) > 5*time.Second {
			t.Errorf("direction B is %+v, want no waiting key, and a lag of at most 5s", s.B)
		}
		if s.Refused != 0 || s.Trouble != nil {
			t.Errorf("%d keys are refused, and the trouble is %v, want neither", s.Refused, s.Trouble)
		}
		wantRefused(t, p.a, "")
		clustertest.WantValue(t, p.b, "other", "v")
	})
}

func TestWaitingKeyIsRetried(t *testing.T) {
	testmode.OnlyFull(t)
	withWaitingKey(t, func(t *testing.T, p waitingPair) {
		stop := runLink(t, p.a, p.remote, p.options)
		time.Sleep(5 * time.Second)

		p.pause()
		time.Sleep(2 * time.Second) // a second, and the round trips of the retry
		clustertest.WantValue(t, p.b, "k", "9999")
		time.Sleep(3 * time.Second)
		if s := stop(); s.A.Waiting != 0 || s.A.Hot != nil || s.A.Version < p.version {
			t.Errorf("the key still waits: %+v, want no waiting or hot key, and at least version %d", s.A, p.version)
		}
	})
}

// Sync does not succeed while a key waits, and the stored cursor stays before the key.
func TestSyncWithWaitingKey(t *testing.T) {
	testmode.OnlyFull(t)
	withWaitingKey(t, func(t *testing.T, p waitingPair) {
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 6*time.Second)
			err := link.Sync(ctx, p.a, p.remote, p.options)
			cancel()
			if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, link.ErrRefused) ||
				!strings.Contains(err.Error(), `hot key "k"`) {
				t.Errorf("Sync returned %v, want DeadlineExceeded with the hot key k, and not ErrRefused", err)
			}
		}

		p.pause()
		require.NoError(t, link.Sync(t.Context(), p.a, p.remote, p.options))
		clustertest.WantValue(t, p.b, "k", "9999")
	})
}

// b deletes the key before it has received the waiting write. That is a conflict for the resolver.
func TestDeletionOfWaitingKey(t *testing.T) {
	testmode.OnlyFull(t)
	withWaitingKey(t, func(t *testing.T, p waitingPair) {
		runFor(t, 5*time.Second, p.a, p.remote, p.options)
		p.pause()
		require.NoError(t, p.b.Delete([]byte("k"), nil))
		require.NoError(t, link.Sync(t.Context(), p.a, p.remote, p.options))
		wantContent(t, []*skiff.DB{p.a, p.b}, map[string]string{"k": "9999"})
	})
}

// A key that starts to wait in the first comparison keeps that comparison from counting as
// complete.
func TestWaitingKeyInFirstComparison(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b, o := skifftest.New(t, 1).DB(0), remoteCluster(t, wanDelay),
			link.Options{Resolve: link.Greatest, Accept: true}
		put(t, a, "k", "9999")
		put(t, a, "other", "v")
		pause := keepPutting(t, b.DB(0), "k")

		for range 2 {
			stop := runLink(t, a, b.Client(), o)
			time.Sleep(8 * time.Second)
			if s := stop(); s.A.Waiting != 1 || s.A.Version != 0 {
				t.Errorf("the status is %+v, want one waiting key and version 0", s.A)
			}
		}
		clustertest.WantValue(t, b.DB(0), "other", "v")

		pause()
		require.NoError(t, link.Sync(t.Context(), a, b.Client(), o))
		clustertest.WantValue(t, b.DB(0), "k", "9999")
	})
}
