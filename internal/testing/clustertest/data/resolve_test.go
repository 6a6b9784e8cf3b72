package data_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// loseAnswer makes a write that is applied or rejected, but whose reply is lost. It returns the
// token.
func loseAnswer(c *clustertest.Cluster, write func(context.Context, *skiff.DB) error) skiff.Token {
	c.T.Helper()
	return wantToken(c.T, lostAnswer(c, write, nil))
}

// lostAnswer makes a write whose reply is lost, cancels its context with cause, and returns the
// write's error.
func lostAnswer(c *clustertest.Cluster, write func(context.Context, *skiff.DB) error, cause error) error {
	c.T.Helper()
	leader := c.WaitLeader()
	db := clustertest.DialOnce(c, leader)
	clustertest.MustPut(c.T, db, "session", "is open")
	ctx, cancel := context.WithCancelCause(clustertest.Context(c.T))
	defer cancel(nil)
	before := c.Node(leader).Stats().AppliedIndex

	// Replies to earlier requests arrive, the reply to the write does not.
	var mu sync.Mutex
	cut := false
	c.Net.OnWrite(func(from, to string, _ int) {
		mu.Lock()
		defer mu.Unlock()
		if !cut && from == c.Addrs[leader] && to == "client" && c.Node(leader).Stats().AppliedIndex > before {
			c.Net.Cut(from, to)
			cut = true
		}
	})
	defer func() {
		mu.Lock()
		defer mu.Unlock()
		cut = true // prevents a later cut
		c.Net.OnWrite(nil)
		c.Net.Heal()
	}()

	done := make(chan error, 1)
	go func() { done <- write(ctx, db.WithContext(ctx)) }()
	clustertest.Until(c.T, "the write was applied", func() bool { return c.Node(leader).Stats().AppliedIndex > before })
	cancel(cause)
	return <-done
}

// wantToken checks that err is ErrUnknownOutcome, and returns its token.
func wantToken(t testing.TB, err error) skiff.Token {
	t.Helper()
	var e *skiff.Error
	if !errors.Is(err, skiff.ErrUnknownOutcome) || !errors.As(err, &e) || e.Token == "" {
		t.Fatalf("got %v, want ErrUnknownOutcome with a token", err)
	}
	return e.Token
}

// wantOutcome checks the result of Resolve for the token of a write to the key "k". It also checks
// that repeating the write with the token changes nothing.
func wantOutcome(t testing.TB, db *skiff.DB, token skiff.Token, want error) {
	t.Helper()
	check := func(how string, want error, version uint64, err error) {
		t.Helper()
		if !errors.Is(err, want) || (err == nil) != (want == nil) {
			t.Errorf("%s: %v, want %v", how, err, want)
		}
		if version != versionOf(t, db, "k") {
			t.Errorf("%s: got version %d, want the key's version %d", how, version, versionOf(t, db, "k"))
		}
	}
	version, err := db.Resolve(clustertest.Context(t), token)
	check("resolved", want, version, err)

	if want == skiff.ErrNotApplied {
		want = skiff.ErrRejected // the token is used up
	}
	var again leveldb.Batch
	again.Put([]byte("k"), []byte("again"))
	version, err = db.WriteIf(clustertest.Context(t), &again, skiff.WithToken(token))
	check("repeated", want, version, err)
}

// Resolve returns the result of a write on every node.
func TestResolveAppliedWrite(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		write func(context.Context, *skiff.DB) error
		err   error
	}{
		"applied": {func(_ context.Context, db *skiff.DB) error { return db.Put([]byte("k"), []byte("v"), nil) }, nil},
		"rejected": {func(ctx context.Context, db *skiff.DB) error {
			var b leveldb.Batch
			b.Put([]byte("k"), []byte("v"))
			_, err := db.WriteIf(ctx, &b, skiff.IfPresent([]byte("x")))
			return err
		}, skiff.ErrConflict},
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := clustertest.New(t, 3, clustertest.InMemory)
				token := loseAnswer(c, test.write)
				for _, db := range append(clustertest.Handles(c), clustertest.DialFrom(t, c, c.Addrs...)) {
					wantOutcome(t, db, token, test.err)
				}
			})
		})
	}
}

// If a write is not committed when Resolve is called, it is never applied, even if the old leader's
// log still contains it.
func TestResolveCancelsWrite(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		leader := c.WaitLeader()
		for _, db := range clustertest.Handles(c) {
			clustertest.MustPut(t, db, "session", "is open")
		}

		c.Net.Partition(c.Addrs, c.Others(leader))
		ctx, cancel := context.WithCancel(clustertest.Context(t))
		before := c.Node(leader).Stats().LastIndex
		done := make(chan error, 1)
		go func() { done <- c.Node(leader).DB().WithContext(ctx).Put([]byte("k"), []byte("v"), nil) }()
		for c.Node(leader).Stats().LastIndex == before {
			if ctx.Err() != nil {
				t.Fatal("the write was never proposed")
			}
			time.Sleep(time.Millisecond)
		}
		cancel()
		token := wantToken(t, <-done)

		if _, err := c.Node(leader).DB().Resolve(clustertest.ShortContext(t), token); wantToken(t, err) != token {
			t.Errorf("Resolve without a quorum: got %v, want the same token", err)
		}

		other := c.LeaderAmong((leader+1)%3, (leader+2)%3)
		wantOutcome(t, c.Node(other).DB(), token, skiff.ErrNotApplied)

		c.Net.Heal()
		for _, db := range clustertest.Handles(c) {
			wantOutcome(t, db, token, skiff.ErrNotApplied)
			clustertest.WantAbsent(t, db, "k")
		}
		c.WantSameState()
	})
}

// A write repeated with a token is applied at most once, and only if the original write was not
// applied.
func TestWithToken(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		leader := c.WaitLeader()
		clustertest.MustPut(t, c.Node(leader).DB(), "session", "is open")
		c.Net.Partition(c.Addrs, c.Others(leader))
		token := wantToken(t, c.Node(leader).DB().WithContext(clustertest.ShortContext(t)).Put([]byte("k"), []byte("first"), nil))
		c.LeaderAmong((leader+1)%3, (leader+2)%3)
		c.Net.Heal()

		// Concurrent repetitions all have the same result.
		versions := make(chan uint64, 12)
		for i := range cap(versions) {
			go func() {
				var b leveldb.Batch
				b.Put([]byte("k"), []byte("again"))
				version, err := clustertest.Handles(c)[i%3].WriteIf(clustertest.Context(t), &b, skiff.WithToken(token))
				if err != nil {
					t.Error(err)
				}
				versions <- version
			}()
		}

		version := <-versions
		for range cap(versions) - 1 {
			if v := <-versions; v != version {
				t.Errorf("got versions %d and %d, want them equal", version, v)
			}
		}

		wantOutcome(t, clustertest.Handles(c)[0], token, nil)
		clustertest.WantValue(t, clustertest.Handles(c)[0], "k", "again")
		if v := versionOf(t, clustertest.Handles(c)[0], "k"); v != version {
			t.Errorf("the key has version %d, want %d, that of the repetitions", v, version)
		}
	})
}

func TestInvalidTokens(t *testing.T) {
	clustertest.EveryKindOfHandle(t, func(t *testing.T, c *clustertest.Cluster, db *skiff.DB) {
		id := ""
		for ctx := clustertest.Context(t); id == "" && ctx.Err() == nil; {
			id = c.Node(0).Stats().ClusterID
		}
		proof := "-" + strings.Repeat("0b", 16)

		for _, test := range []struct {
			token skiff.Token
			is    error
			text  string
		}{
			{skiff.Token(id + "-99999-1" + proof), skiff.ErrSessionExpired, "session expired"},
			{skiff.Token(strings.Repeat("0a", 16) + "-1-1" + proof), skiff.ErrRejected, "the token is of another cluster: 0a0a"},
			{"", skiff.ErrRejected, "malformed token"},
			{"token", skiff.ErrRejected, "malformed token"},
			{"1-2-3-4", skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-1-1" + proof), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-1"), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-1" + proof[:31]), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-1" + proof + "0b"), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-1" + strings.ToUpper(proof)), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-01" + proof), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-+1" + proof), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-18446744073709551615" + proof), skiff.ErrRejected, "malformed token"},
			{skiff.Token(id + "-1-18446744073709551616" + proof), skiff.ErrRejected, "malformed token"},
			{skiff.Token(strings.ToUpper(id) + "-1-1" + proof), skiff.ErrRejected, "malformed token"},
		} {
			check := func(how string, version uint64, err error) {
				if version != 0 || !errors.Is(err, test.is) && how == "repeat" || !strings.Contains(fmt.Sprint(err), test.text) {
					t.Errorf("%s %q: got version %d, %v, want 0 and an error with %q (for a repeat: %v)",
						how, test.token, version, err, test.text, test.is)
				}
				if how == "resolve" && errors.Is(err, skiff.ErrRejected) {
					t.Errorf("%s %q: got %v, want no ErrRejected, because the write was not rejected", how, test.token, err)
				}
				if unknown := errors.Is(err, skiff.ErrUnknownOutcome); unknown != (test.is == skiff.ErrSessionExpired) {
					t.Errorf("%s %q: got %v, want ErrUnknownOutcome: %t", how, test.token, err, !unknown)
				}
			}

			version, err := db.Resolve(clustertest.Context(t), test.token)
			check("resolve", version, err)
			version, err = db.WriteIf(clustertest.Context(t), nil, skiff.WithToken(test.token))
			check("repeat", version, err)
		}
	})
}

// A token is valid only for its own write. Its holder can neither consume nor cancel the session's
// later writes.
func TestTokenIsForOneWrite(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		leader := c.WaitLeader()
		writer, other := c.Node(leader).DB(), c.Node((leader+1)%3).DB()
		clustertest.MustPut(t, writer, "session", "is open")
		c.Net.Partition(c.Addrs, c.Others(leader))
		token := wantToken(t, writer.WithContext(clustertest.ShortContext(t)).Put([]byte("k"), []byte("v"), nil))
		c.LeaderAmong((leader+1)%3, (leader+2)%3)
		c.Net.Heal()

		parts := strings.Split(string(token), "-")
		seq, err := strconv.Atoi(parts[2])
		require.NoError(t, err)
		for i := range 5 {
			parts[2] = strconv.Itoa(seq + 1 + i)
			forged := skiff.Token(strings.Join(parts, "-"))
			if _, err := other.Resolve(clustertest.Context(t), forged); !errors.Is(err, skiff.ErrSessionExpired) {
				t.Errorf("resolved by a forged token: got %v, want ErrSessionExpired", err)
			}
			var b leveldb.Batch
			b.Put([]byte("k"), []byte("forged"))
			if _, err := other.WriteIf(clustertest.Context(t), &b, skiff.WithToken(forged)); !errors.Is(err, skiff.ErrSessionExpired) {
				t.Errorf("written by a forged token: got %v, want ErrSessionExpired", err)
			}
		}

		for i := range 5 { // these writes get the sequence numbers that were forged above
			clustertest.MustPut(t, writer, "k", fmt.Sprint(i))
			clustertest.WantValue(t, other, "k", fmt.Sprint(i))
		}

		if _, err := other.Resolve(clustertest.Context(t), token); err != nil && !errors.Is(err, skiff.ErrNotApplied) {
			t.Errorf("the token itself: got %v, want success or ErrNotApplied", err)
		}
	})
}

// Every error of a write has exactly one of three kinds.
func TestWriteErrorHasOneOfThreeKinds(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, func(o *skiff.Options) { o.InMemory = true; o.MaxKeySize = 10 })
		leader := c.WaitLeader()
		db := c.Node(leader).DB()
		clustertest.MustPut(t, db, "k", "v")
		k, ctx := []byte("k"), clustertest.Context(t)
		ended, cancel := context.WithCancel(ctx)
		cancel()

		kinds := []error{skiff.ErrNotApplied, skiff.ErrUnknownOutcome, skiff.ErrRejected}
		check := func(what string, want error, err error) {
			t.Helper()
			for _, kind := range kinds {
				if errors.Is(err, kind) != (kind == want) {
					t.Errorf("%s: errors.Is(%v, %v) = %v, want the opposite", what, err, kind, errors.Is(err, kind))
				}
			}
			if e, ok := errors.AsType[*skiff.Error](err); ok && (e.Token != "") != (want == skiff.ErrUnknownOutcome) {
				t.Errorf("%s: %v has the token %q, want a token if and only if the outcome is unknown", what, err, e.Token)
			}
		}
		second := func(_ any, err error) error { return err }

		check("a context that has ended", skiff.ErrNotApplied, db.WithContext(ended).Put(k, nil, nil))
		check("a condition, and a context that has ended", skiff.ErrNotApplied, second(db.PutIfAbsent(ended, k, nil)))
		check("a key that exists", skiff.ErrRejected, second(db.PutIfAbsent(ctx, k, nil)))
		check("another version", skiff.ErrRejected, second(db.CompareAndSwap(ctx, k, 1, nil)))
		check("a key that is too long", skiff.ErrRejected, db.Put(make([]byte, 11), nil, nil))
		check("an appended key that is too long", skiff.ErrRejected, second(db.Append(ctx, k, nil)))
		check("a condition that nobody made", skiff.ErrRejected, second(db.WriteIf(ctx, nil, skiff.Condition{})))
		check("a token that is none", skiff.ErrRejected, second(db.WriteIf(ctx, nil, skiff.WithToken("token"))))
		check("a lost race", skiff.ErrRejected, func() error {
			tr := clustertest.MustOpen(t, db)
			clustertest.WantValue(t, tr, "k", "v")
			clustertest.MustPut(t, db, "k", "v")
			clustertest.MustPut(t, tr, "x", "v")
			err := tr.Commit()
			check("a transaction that has ended", skiff.ErrRejected, tr.Commit())
			check("a write of a transaction that has ended", skiff.ErrRejected, tr.Put(k, nil, nil))
			return err
		}())

		c.Net.Partition(c.Addrs, c.Others(leader))
		err := db.WithContext(clustertest.ShortContext(t)).Put(k, []byte("lost"), nil)
		check("a write on its way", skiff.ErrUnknownOutcome, err)
		check("a question nobody answers", skiff.ErrUnknownOutcome, second(db.Resolve(clustertest.ShortContext(t), wantToken(t, err))))
		check("a repetition nobody answers", skiff.ErrUnknownOutcome,
			second(db.WriteIf(clustertest.ShortContext(t), nil, skiff.WithToken(wantToken(t, err)))))
		for c.Node(leader).Leader() != "" { // until it has stepped down
			_ = db.WithContext(clustertest.ShortContext(t)).Delete([]byte("x"), nil) // may fail
		}

		check("no leader", skiff.ErrNotApplied, db.WithContext(clustertest.ShortContext(t)).Put(k, nil, nil))
		check("a transaction without a leader", skiff.ErrNotApplied, func() error {
			tr := clustertest.MustOpen(t, db.WithConsistency(skiff.StaleReads).WithContext(clustertest.ShortContext(t)))
			clustertest.MustPut(t, tr, "k", "v")
			return tr.Commit()
		}())

		c.StopAbruptly(leader)
		check("a node that is stopped", skiff.ErrNotApplied, db.Put(k, nil, nil))
		check("a question to a node that is stopped", skiff.ErrUnknownOutcome, second(db.Resolve(ctx, wantToken(t, err))))
	})
}
