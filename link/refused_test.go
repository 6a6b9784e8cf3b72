package link_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/link"
	"github.com/skiffdb/skiff/skifftest"
)

// runLink runs a link until stop is called. stop checks that the link was still running, and
// returns its last status.
func runLink(t *testing.T, a, b *skiff.DB, o link.Options) (stop func() link.Status) {
	ctx, cancel := context.WithCancel(t.Context())
	ended, status := make(chan error, 1), link.Status{}
	o.OnProgress = func(s link.Status) { status = s }
	go func() { ended <- link.Run(ctx, a, b, o) }()
	return func() link.Status {
		t.Helper()
		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Error("the link has stopped:", brief(err))
		}
		return status
	}
}

// wantRefused checks which keys are listed, and why.
func wantRefused(t *testing.T, db *skiff.DB, reason string, keys ...string) {
	t.Helper()
	refusals, err := link.Refusals(t.Context(), db)
	require.NoError(t, err)

	var got []string
	for _, r := range refusals {
		got = append(got, string(r.Key))
		if !strings.Contains(r.Reason, reason) {
			t.Errorf("%s is refused because of %q, want %q", r.Key, r.Reason, reason)
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(keys) {
		t.Errorf("the refused keys are %q, want %q", got, keys)
	}
}

// A mirror owns a prefix in one cluster. A key there stays refused across restarts of the link, and
// all other keys replicate.
func TestRefusedKeyIsRetried(t *testing.T) {
	testmode.OnlyFull(t)
	clusters(t, 2, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		a, b := dbs[0], dbs[1]
		put(t, a.Owners(), "conf/", "a mirror")

		stop := runLink(t, a, b, link.Options{})
		put(t, b, "conf/1", "x")
		for i := range 100 {
			put(t, b, fmt.Sprint("k", i), "x")
		}
		time.Sleep(10 * time.Second)

		if n := len(contentOf(t, a)); n != 100 {
			t.Errorf("%d other keys have arrived, want 100", n)
		}
		wantRefused(t, a, "read-only", "conf/1")
		if status := stop(); status.Refused != 1 || status.Refusal == nil {
			t.Errorf("got %+v, want one refusal", status)
		} else if string(status.Refusal.Key) != "conf/1" || status.Refusal.There {
			t.Errorf("the refusal is %+v, want a local one, of conf/1", status.Refusal)
		}

		for _, dbs := range [][]*skiff.DB{{a, b}, {b, a}} { // each has its own list
			o := link.Options{OnProgress: func(s link.Status) {
				if s.Refusal != nil {
					clear(s.Refusal.Key) // the callback owns the status
				}
			}}
			if err := link.Sync(t.Context(), dbs[0], dbs[1], o); !errors.Is(err, link.ErrRefused) ||
				!strings.Contains(err.Error(), `such as "conf/1"`) {
				t.Error("Sync: want ErrRefused for conf/1, got", err)
			}
		}

		stop = runLink(t, a, b, link.Options{})
		time.Sleep(10 * time.Second)
		require.NoError(t, a.Owners().Delete([]byte("conf/"), nil))
		time.Sleep(time.Minute)
		if got := value(t, a, "conf/1"); string(got) != "x" {
			t.Errorf("got %q, want 'x'", got)
		}
		wantRefused(t, a, "")
		wantRefused(t, b, "")

		if status := stop(); status.Refused != 0 {
			t.Errorf("got %+v, want no refusals", status)
		}
	})
}

// Keys that the link's role may not write are refused until it may. All other keys replicate.
func TestRefusedForMissingPermission(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ship := skiff.Rights{Administer: true, Read: clustertest.Prefixes(""), Write: clustertest.Prefixes("stock/")}
		c, _ := clustertest.NewWithRoles(t, 1, map[string]skiff.Rights{"ship": ship})
		a, b := skifftest.New(t, 1).Client(), c.Node(0).DB()
		put(t, a, "orders/1", "x")
		put(t, a, "stock/1", "x")

		stop := runLink(t, a, b.As("ship"), link.Options{})
		defer stop()
		time.Sleep(10 * time.Second)
		wantContent(t, []*skiff.DB{b}, map[string]string{"stock/1": "x"})
		wantRefused(t, a, "may not", "orders/1")

		ship.Write = clustertest.Prefixes("")
		require.NoError(t, b.Cluster().Grant(t.Context(), "ship", ship))
		time.Sleep(2 * time.Minute)
		wantContent(t, []*skiff.DB{b}, map[string]string{"stock/1": "x", "orders/1": "x"})
		wantRefused(t, a, "")
	})
}

// One cluster in a ring refuses a large value. The clusters behind it neither take the key as
// deleted, nor accept that cluster's older value.
func TestRefusedInRing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, c := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		b := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxValueSize = 1000
		})).Client()
		put(t, a, "grows", "small")
		syncAll(t, t.Context(), []*skiff.DB{a, b, c}, link.Options{})

		large := strings.Repeat("x", 2000)
		put(t, a, "grows", large)
		put(t, a, "new", large)
		sync := func(x, y *skiff.DB, refused bool) {
			t.Helper()
			if err := link.Sync(t.Context(), x, y, link.Options{}); errors.Is(err, link.ErrRefused) != refused ||
				!refused && err != nil {
				t.Errorf("got %v, want ErrRefused: %t, and otherwise no error", brief(err), refused)
			}
		}

		sync(a, b, true)
		put(t, a, "later", "x")
		sync(a, b, true)
		sync(b, c, false)
		sync(c, a, false)
		sync(b, c, true)
		for _, db := range []*skiff.DB{a, c} {
			wantContent(t, []*skiff.DB{db}, map[string]string{"grows": large, "new": large, "later": "x"})
		}
		wantContent(t, []*skiff.DB{b}, map[string]string{"grows": "small", "later": "x"})

		put(t, c, "grows", "small again")
		require.NoError(t, a.Delete([]byte("new"), nil))
		sync(c, a, false)
		sync(a, b, false)
		sync(b, c, false)
		wantContent(t, []*skiff.DB{a, b, c}, map[string]string{"grows": "small again", "later": "x"})
		wantRefused(t, a, "")
		wantRefused(t, b, "")
	})
}

// If one key of a group is refused, the whole group is.
func TestRefusedGroup(t *testing.T) {
	clusters(t, 2, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		a, b := dbs[0], dbs[1]
		o := link.Options{Group: func(key []byte) []byte { return key[:strings.IndexByte(string(key), '/')+1] }}
		put(t, b.Owners(), "order1/item", "a mirror")
		put(t, a, "order1/item", "pear")
		put(t, a, "order1/sum", "1")
		put(t, a, "order2/sum", "2")

		if err := link.Sync(t.Context(), a, b, o); !errors.Is(err, link.ErrRefused) {
			t.Errorf("got %v, want ErrRefused", err)
		}
		put(t, a, "order1/sum", "3")
		if err := link.Sync(t.Context(), a, b, o); !errors.Is(err, link.ErrRefused) {
			t.Errorf("got %v, want ErrRefused", err)
		}
		wantContent(t, []*skiff.DB{b}, map[string]string{"order2/sum": "2"})
		wantRefused(t, a, "read-only", "order1/")

		require.NoError(t, b.Owners().Delete([]byte("order1/item"), nil))
		require.NoError(t, link.Sync(t.Context(), a, b, o))
		wantContent(t, dbs, map[string]string{"order1/item": "pear", "order1/sum": "3", "order2/sum": "2"})
	})
}

// A losing value that is too large for one cluster is logged in the other.
func TestLargeValueLosesConflict(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := skifftest.New(t, 1).Client()
		b := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxValueSize = 1000
		})).Client()
		put(t, a, "k", strings.Repeat("x", 2000))
		time.Sleep(time.Minute)
		put(t, b, "k", "later")

		require.NoError(t, link.Sync(t.Context(), a, b, link.Options{Accept: true}))
		wantContent(t, []*skiff.DB{a, b}, map[string]string{"k": "later"})

		for lost, err := range link.Conflicts(t.Context(), a, false) {
			require.NoError(t, err)
			if len(lost.Lost.Value) != 2000 {
				t.Errorf("got lost value %q, want 2000 bytes", lost.Lost.Value)
			}
			return
		}
		t.Error("the conflict is not listed")
	})
}

// Too many refusals stop the link, with the reason.
func TestTooManyRefusals(t *testing.T) {
	testmode.OnlyDeep(t)
	clusters(t, 2, func(t *testing.T, _ context.Context, dbs []*skiff.DB) {
		a, b := dbs[0], dbs[1]
		put(t, b.Owners(), "conf/", "a mirror")
		for i := range 10_001 {
			put(t, a, fmt.Sprint("conf/", i), "x")
		}

		err := link.Run(t.Context(), a, b, link.Options{})
		if !errors.Is(err, link.ErrRefused) || !errors.Is(err, skiff.ErrReadOnly) ||
			!strings.Contains(err.Error(), "conf/") {
			t.Errorf("got %v, want ErrRefused and ErrReadOnly, with the prefix conf/", err)
		}

		it := a.Extension("link").NewIterator(util.BytesPrefix([]byte("refused/")), nil)
		defer it.Release()
		n := 0
		for it.Next() {
			n++
		}
		if n != 10_000 {
			t.Errorf("%d keys are listed, want 10,000", n)
		}
	})
}

// A plan lists the refusals of both clusters.
func TestPlanShowsRefusals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a := skifftest.New(t, 1).Client()
		b := skifftest.New(t, 1, skifftest.WithOptions(func(_ int, o *skiff.Options) {
			o.MaxValueSize = 1000
		})).Client()
		put(t, a.Owners(), "conf/", "a mirror")
		put(t, a, "large", strings.Repeat("x", 2000))

		p, err := link.Compare(t.Context(), a, b, nil)
		require.NoError(t, err)

		var got []string
		for _, r := range p.Refusals {
			got = append(got, fmt.Sprintf("%s %t", r.Key, r.There))
		}
		if fmt.Sprint(got) != "[conf/ false large true]" {
			t.Errorf("got %+v, want refusals of conf/ and large", p.Refusals)
		}
	})
}
