package data_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/lock"
)

// A context may be canceled with another write's error as its cause, as errgroup does. That cause
// must not determine the kind of this write's error.
func TestContextCauseIsNotTheResult(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		custom := errors.New("somebody's own")
		for _, cause := range []error{
			&skiff.Error{Op: "put", Node: "another", Kind: skiff.ErrConflict, Token: "its token"},
			&skiff.Error{Op: "put", Node: "another", Kind: skiff.ErrNotApplied},
			&skiff.Error{Op: "put", Node: "another", Kind: skiff.ErrUnknownOutcome, Token: "its token"},
			custom,
		} {
			check := func(how string, want, err error) {
				t.Helper()
				for _, kind := range []error{skiff.ErrNotApplied, skiff.ErrUnknownOutcome, skiff.ErrRejected} {
					if errors.Is(err, kind) != (kind == want) {
						t.Errorf("%s, cause %v: errors.Is(%v, %v) = %v, want the opposite", how, cause, err, kind, kind != want)
					}
				}

				var e *skiff.Error
				switch {
				case !errors.As(err, &e):
					t.Errorf("%s, cause %v: got %#v, want a *skiff.Error", how, cause, err)
				case e.Node == "another" || e.Token == "its token":
					t.Errorf("%s, cause %v: got %#v, want neither the node nor the token of the cause", how, cause, err)
				case (e.Token != "") != (want == skiff.ErrUnknownOutcome):
					t.Errorf("%s, cause %v: got %#v, want a token if and only if the outcome is unknown", how, cause, err)
				}
				if cause == custom && !errors.Is(err, custom) {
					t.Errorf("%s: %v does not match the context's cause", how, err)
				}
			}

			ended, end := context.WithCancelCause(clustertest.Context(t))
			end(cause)
			db := c.Node(0).DB()
			k := []byte("k")
			_, err := db.PutIfAbsent(ended, k, nil)
			check("before a put", skiff.ErrNotApplied, err)
			check("before an update", skiff.ErrNotApplied, db.Update(ended, func(tx *skiff.Tx) error { return tx.Put(k, nil) }))

			update := func(ctx context.Context, db *skiff.DB) error {
				return db.Update(ctx, func(tx *skiff.Tx) error { return tx.Put(k, nil) })
			}
			check("during an update", skiff.ErrUnknownOutcome, lostAnswer(c, update, cause))
		}
	})
}

// A write keeps its own token and outcome, even if its context's cause is the rejection of another
// token.
func TestContextCauseDoesNotSetToken(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		put := func(_ context.Context, db *skiff.DB) error { return db.Put([]byte("k"), nil, nil) }
		token := wantToken(t, lostAnswer(c, put, nil))
		repeat := func(ctx context.Context, db *skiff.DB) error {
			_, err := db.WriteIf(ctx, nil, skiff.WithToken(token))
			return err
		}
		for _, other := range []skiff.Token{"no token", skiff.Token(strings.Repeat("0a", 16) + "-1-1")} {
			_, cause := c.Node(0).DB().Resolve(clustertest.Context(t), other)
			if err := lostAnswer(c, repeat, cause); wantToken(t, err) != token || errors.Is(err, skiff.ErrRejected) {
				t.Errorf("cause %v: got %v, want the same token, and not ErrRejected", cause, err)
			}
		}
	})
}

// A context canceled with ErrNotFound as its cause must not make a read report that the key is
// missing.
func TestContextCauseIsNotAReply(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		alone := c.Follower()
		client := clustertest.DialFrom(t, c, c.Addrs[alone])

		clustertest.MustPut(t, client, "k", "v")
		c.Net.Partition(c.Addrs)
		ctx, end := context.WithCancelCause(clustertest.Context(t))
		end(leveldb.ErrNotFound)
		k := []byte("k")

		reads := map[string]func(db *skiff.DB) error{
			"get":           func(db *skiff.DB) error { _, err := db.WithContext(ctx).Get(k, nil); return err },
			"has":           func(db *skiff.DB) error { _, err := db.WithContext(ctx).Has(k, nil); return err },
			"get versioned": func(db *skiff.DB) error { _, _, err := db.GetVersioned(ctx, k); return err },
			"iterate": func(db *skiff.DB) error {
				it := db.WithContext(ctx).NewIterator(nil, nil)
				defer it.Release()
				it.Next()
				return it.Error()
			},
			"view": func(db *skiff.DB) error {
				return db.View(ctx, func(tx *skiff.Tx) error { _, err := tx.Get(k); return err })
			},
			"checksum": func(db *skiff.DB) error { _, err := db.Checksum(ctx); return err },
		}

		for where, db := range map[string]*skiff.DB{"a client": client, "a node": c.Node(alone).DB()} {
			for what, read := range reads {
				err := read(db)
				if e, ok := errors.AsType[*skiff.Error](err); !ok || errors.Is(err, leveldb.ErrNotFound) {
					t.Errorf("%s: %s: got %#v, want a *skiff.Error that is not ErrNotFound", where, what, e)
				}
			}
		}
	})
}

// callsWithContext returns a call of each kind that needs the leader.
func callsWithContext(db *skiff.DB, n *skiff.Node, peer string) map[string]func(context.Context) error {
	k := []byte("k")
	calls := map[string]func(context.Context) error{
		"get": func(ctx context.Context) error { _, err := db.WithContext(ctx).Get(k, nil); return err },
		"lease read": func(ctx context.Context) error {
			_, err := db.WithConsistency(skiff.LeaseReads).WithContext(ctx).Has(k, nil)
			return err
		},
		"put": func(ctx context.Context) error { return db.WithContext(ctx).Put(k, nil, nil) },
		"ttl": func(ctx context.Context) error { return db.WithContext(ctx).WithTTL(time.Hour).Put(k, nil, nil) },
		"iterate": func(ctx context.Context) error {
			it := db.WithContext(ctx).NewIterator(nil, nil)
			defer it.Release()
			it.Next()
			return it.Error()
		},
		"update": func(ctx context.Context) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return tx.Put(k, nil) })
		},
		"view":         func(ctx context.Context) error { return db.View(ctx, func(*skiff.Tx) error { return nil }) },
		"delete range": func(ctx context.Context) error { _, err := db.DeleteRange(ctx, nil); return err },
		"grant":        func(ctx context.Context) error { _, err := db.Leases().Grant(ctx, time.Hour); return err },
		"checksum":     func(ctx context.Context) error { _, err := db.Checksum(ctx); return err },
		"backup":       func(ctx context.Context) error { _, err := db.Cluster().Backup(ctx, io.Discard); return err },
		"wait for":     func(ctx context.Context) error { return db.Cluster().WaitFor(ctx, peer) },
		"join":         func(ctx context.Context) error { return db.Cluster().Join(ctx, peer) },
		"lock": func(ctx context.Context) error {
			l, err := lock.Take(ctx, db, "l", lock.Options{})
			if err != nil {
				return err
			}
			return l.Close(ctx)
		},
		"watch": func(ctx context.Context) error {
			for _, err := range db.Watch(ctx, nil, skiff.WithState()) {
				if err != nil {
					return err
				}
			}
			return nil
		},
	}
	if n != nil {
		calls["read consensus"], calls["wait ready"] = n.ReadConsensus, n.WaitReady
	}
	return calls
}

// If a call fails because its context is done, the error matches both the context's cause and its
// Err. The error matches ErrNoLeader only if the call had time to wait for a leader.
func TestErrorsMatchTheirContext(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		leader, follower := c.Node(c.WaitLeader()), c.Node(c.Follower())
		clustertest.MustPut(t, leader.DB(), "k", "v")
		client := clustertest.Dial(c)
		cause := errors.New("another goroutine of the group has failed")

		check := func(after time.Duration) {
			for where, calls := range map[string]map[string]func(context.Context) error{
				"leader":   callsWithContext(leader.DB(), leader, c.Addrs[0]),
				"follower": callsWithContext(follower.DB(), follower, c.Addrs[0]),
				"client":   callsWithContext(client, nil, c.Addrs[0]),
			} {
				for what, call := range calls {
					expired, stop := context.WithTimeoutCause(t.Context(), after, cause)
					errExpired := call(expired)
					stop()
					canceled, cancel := context.WithCancelCause(t.Context())
					time.AfterFunc(after, func() { cancel(cause) })
					if after == 0 {
						cancel(cause)
					}
					for want, err := range map[error]error{context.DeadlineExceeded: errExpired, context.Canceled: call(canceled)} {
						switch {
						case err == nil && after == 0: // the call finished without blocking
						case !errors.Is(err, want) || !errors.Is(err, cause):
							t.Errorf("%s at the %s, after %v: got %v, want %v and the context's cause", what, where, after, err, want)
						case after == 0 && errors.Is(err, skiff.ErrNoLeader):
							t.Errorf("%s at the %s, %v at once: got %v, want no ErrNoLeader", what, where, want, err)
						}
					}
				}
			}
		}

		check(0)

		for i := range c.Addrs {
			c.Isolate(i)
		}
		time.Sleep(time.Minute)
		check(100 * time.Millisecond)
	})
}

// A stopping node cancels its internal contexts. Pending calls must not return context.Canceled,
// because the caller's context was not canceled.
func TestStoppedNodeDoesNotReturnCanceled(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 3, clustertest.InMemory)
		node := c.Node(0)
		c.StopAbruptly(1)
		c.StopAbruptly(2)
		time.Sleep(time.Minute) // the leader's lease expires

		var calling sync.WaitGroup
		for what, call := range callsWithContext(node.DB(), node, c.Addrs[0]) {
			calling.Go(func() {
				if err := call(t.Context()); err == nil || errors.Is(err, context.Canceled) {
					t.Errorf("%s: got %v, want an error other than context.Canceled", what, err)
				}
			})
		}

		synctest.Wait()
		c.StopAbruptly(0)
		calling.Wait()
	})
}
