package cluster_test

import (
	"context"
	"encoding/json"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/console"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

// The leader reaches both followers, but its failure would stop the writes.
func TestVerdictSeesAPartitionBetweenFollowers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Cluster: skifftest.New(t, 3), t: t}
		s.Transfer(0)
		time.Sleep(time.Second)
		verdict := func() (v skiff.Verdict) {
			require.NoError(t, json.Unmarshal([]byte(s.skiff(0, "peers", "--verdict", "-o", "json").Stdout), &v))
			return v
		}
		if v := verdict(); v.Writes != skiff.WritesCommit || v.Tolerance != 1 || len(v.SafeToStop) != 3 {
			t.Errorf("healthy: got %+v, want a tolerance of 1, and all safe to stop", v)
		}

		s.Cut(1, 2)
		if v := verdict(); v.Writes != skiff.WritesCommit || v.Tolerance != 0 || len(v.SafeToStop) != 0 {
			t.Errorf("partitioned: got %+v, want a tolerance of 0, and none safe to stop", v)
		}
		want := s.Address(1) + ": it cannot reach " + s.Address(2)
		got := s.skiff(0, "peers").Stderr
		if !strings.Contains(got, want) || !strings.Contains(got, "may not survive") {
			t.Errorf("got %q, want %q and a warning", got, want)
		}
	})
}

func TestExitCodeOfTheVerdict(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		inject func(s *scene)
		says   string
		code   int
	}{
		{name: "healthy", inject: func(*scene) {}, says: "survives 1 more failure"},
		{name: "a warning", inject: func(s *scene) { s.Kill(1) }, says: "cannot survive another failure"},
		{name: "no quorum", inject: func(s *scene) { s.Kill(1); s.Kill(2) }, says: "no quorum", code: 5},
		{
			name:   "full disks",
			inject: func(s *scene) { s.SetDiskFree(1, 512<<10); s.SetDiskFree(2, 512<<10) },
			says:   "read-only",
			code:   5,
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &scene{Cluster: skifftest.New(t, 3), t: t}
				test.inject(s)
				time.Sleep(20 * time.Second)

				if r := s.skiff(0, "peers", "--verdict"); r.Code != test.code || !strings.Contains(r.Stdout, test.says) {
					t.Errorf("got %+v, want exit code %d, and %q", r, test.code, test.says)
				}
				r := s.skiff(0, "peers", "--verdict", "-o", "json")
				if r.Code != test.code || !json.Valid([]byte(r.Stdout)) {
					t.Errorf("got %+v, want exit code %d, and JSON", r, test.code)
				}
				if r := s.skiff(0, "peers"); r.Code != 0 {
					t.Errorf("without --verdict: got %+v, want exit code 0", r)
				}
			})
		})
	}
}

// Each command is a new client, which fails before it can send its write. Its retries do not count.
func TestPutsWithoutQuorumAreCounted(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Cluster: skifftest.New(t, 3), t: t}
		s.Kill(1)
		s.Kill(2)
		time.Sleep(time.Minute)

		const puts = 15
		for range puts {
			s.skiff(0, "put", "k", "v")
		}
		if got := s.Node(0).Stats().Writes; got.NotApplied != puts || got.Unknown > 0 {
			t.Errorf("got %+v, want %d writes that were not applied, and none unknown", got, puts)
		}
	})
}

// A client with a session retries its write at each surviving node. All of them together count it once.
func TestRetriesOfAClientAreNotCounted(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Cluster: skifftest.New(t, 5), t: t}
		nodes := []string{s.Address(0), s.Address(1)}
		db, err := skiff.Dial(t.Context(), nodes, skiff.DialOptions{Transport: s.Transport("client")})
		require.NoError(t, err)
		defer db.Close()
		require.NoError(t, db.Put([]byte("k"), nil, nil))

		for i := 2; i < 5; i++ {
			s.Kill(i)
		}
		time.Sleep(time.Minute)
		failed := func() (n uint64) {
			for i := range nodes {
				writes := s.Node(i).Stats().Writes
				n += writes.NotApplied + writes.Unknown
			}
			return n
		}
		before := failed()

		const puts = 3
		for range puts {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			_ = db.WithContext(ctx).Put([]byte("k"), nil, nil)
			cancel()
		}
		if got := failed() - before; got != puts {
			t.Errorf("got %d failed writes, want %d", got, puts)
		}
	})
}

func TestPageIsHealthyAfterOneFailedPut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &scene{Cluster: skifftest.New(t, 3), t: t}
		page := console.Handler(s.Node(0))
		watch := func(seconds int) (views string) {
			for range seconds {
				time.Sleep(time.Second)
				views += get(page, "/state").Body.String()
			}
			return views
		}

		s.Kill(1)
		s.Kill(2)
		watch(5)
		s.skiff(0, "put", "k", "v", "--timeout", "5s")
		s.Restart(1)
		s.Restart(2)

		if views := watch(30); strings.Contains(views, "have failed") {
			t.Error("the web UI warns of failed writes, want no warning")
		}
		if view := watch(1); !strings.Contains(view, "Healthy") {
			t.Errorf("got %.200s, want Healthy", view)
		}
		if got := s.Node(0).Stats().Writes; got.NotApplied+got.Unknown != 1 {
			t.Errorf("got %+v, want one failed write", got)
		}
	})
}
