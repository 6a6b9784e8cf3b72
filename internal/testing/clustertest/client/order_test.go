package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

const lateBy = 6 * time.Second

var orderedKey = []byte("ordered")

func plainPut(ctx context.Context, db *skiff.DB, value string) error {
	return db.WithContext(ctx).Put(orderedKey, []byte(value), nil)
}

// orderedWrites are the kinds of writes to orderedKey. Large and background writes have sessions of
// their own. Each calls sending just before it sends the write.
var orderedWrites = map[string]func(ctx context.Context, db *skiff.DB, sending func()) error{
	"put": func(ctx context.Context, db *skiff.DB, sending func()) error {
		sending()
		return plainPut(ctx, db, "first")
	},
	"canceled": func(ctx context.Context, db *skiff.DB, sending func()) error {
		withoutDeadline, cancel := context.WithCancel(context.WithoutCancel(ctx))
		defer cancel()
		defer context.AfterFunc(ctx, cancel)()
		sending()
		return plainPut(withoutDeadline, db, "first")
	},
	"large": func(ctx context.Context, db *skiff.DB, sending func()) error {
		sending()
		return plainPut(ctx, db, strings.Repeat("first", 4<<10))
	},
	"background": func(ctx context.Context, db *skiff.DB, sending func()) error {
		sending()
		return plainPut(ctx, db.InBackground(), "first")
	},
	"transaction": func(ctx context.Context, db *skiff.DB, sending func()) error {
		return db.Update(ctx, func(tx *skiff.Tx) error {
			sending()
			return tx.Put(orderedKey, []byte("first"))
		})
	},
}

// timeOut makes a call that times out, and returns its error.
func timeOut(t *testing.T, after time.Duration, call func(context.Context) error) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), after)
	defer cancel()
	err := call(ctx)
	if !errors.Is(err, skiff.ErrUnknownOutcome) {
		t.Fatalf("got %v, want ErrUnknownOutcome", err)
	}
	return err
}

func wantOrderedValue(t *testing.T, db *skiff.DB, want string) {
	t.Helper()
	value, err := db.Get(orderedKey, nil)
	if string(value) != want {
		t.Fatalf("got %.20q, %v, want %q", value, err, want)
	}
}

// delayClient delays the client's packets to its node, so that it soon changes to another node.
func (s adminScene) delayClient() {
	s.SetLink(skifftest.Client, s.serving, skifftest.Link{Delay: lateBy})
}

// delayClientAfterTermRequest is delayClient for a Join or Leave, which first asks for the term. That
// request arrives after 1 ms, and its reply after 2 ms.
func (s adminScene) delayClientAfterTermRequest() {
	time.AfterFunc(1500*time.Microsecond, s.delayClient)
}

// eachWriterScene is eachAdminScene with a client that may write.
func eachWriterScene(t *testing.T, test func(s adminScene)) {
	t.Helper()
	eachAdminScene(t, func(s adminScene) {
		all := clustertest.Prefixes("")
		require.NoError(s.t, s.DB(s.leader).Cluster().Grant(s.ctx, "client", skiff.Rights{Read: all, Write: all}))
		test(s)
	})
}

// A write times out on a slow link, and arrives after the client's next write through another node.
func TestTimedOutWriteOverwritesNothing(t *testing.T) {
	t.Parallel()
	for name, write := range orderedWrites {
		t.Run(name, func(t *testing.T) {
			if name != "put" {
				testmode.OnlyFull(t)
			}
			eachWriterScene(t, func(s adminScene) {
				require.NoError(s.t, write(s.ctx, s.db, func() {})) // opens the session
				_ = timeOut(s.t, time.Second/4, func(ctx context.Context) error {
					return write(ctx, s.db, s.delayClient)
				})

				require.NoError(s.t, plainPut(s.ctx, s.db, "second"))
				time.Sleep(2 * lateBy)
				wantOrderedValue(s.t, s.DB(s.leader), "second")
			})
		})
	}
}

// A follower forwards two writes to a frozen leader, which then handles them concurrently.
func TestTimedOutWriteOfANodeOverwritesNothing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, write := range orderedWrites {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				c := skifftest.New(t, 3)
				leader := c.WaitLeader()
				db, ctx := c.DB((leader+1)%3).WithConsistency(skiff.StaleReads), clustertest.Context(t)
				freeze := func() {
					c.Pause(leader)
					time.AfterFunc(20*time.Millisecond, func() { c.Resume(leader) })
				}

				for range 20 {
					require.NoError(t, write(ctx, db, func() {})) // opens the session
					require.NoError(t, plainPut(ctx, db, ""))
					_ = timeOut(t, 10*time.Millisecond, func(ctx context.Context) error {
						return write(ctx, db, freeze)
					})

					require.NoError(t, plainPut(ctx, db, "second"))
					time.Sleep(time.Second)
					wantOrderedValue(t, c.DB(leader), "second")
				}
			})
		})
	}
}

// The retry comes from another process than the original write, which never arrives.
func TestTimedOutRetryOverwritesNothing(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	eachWriterScene(t, func(s adminScene) {
		origin := s.DB(s.other)
		require.NoError(s.t, plainPut(s.ctx, origin, "opens the session"))
		s.Cut(s.other, s.leader)
		err := timeOut(s.t, time.Second/10, func(ctx context.Context) error { return plainPut(ctx, origin, "first") })
		s.Kill(s.other)

		lost, _ := errors.AsType[*skiff.Error](err)
		retry := func(ctx context.Context) error {
			var b leveldb.Batch
			b.Put(orderedKey, []byte("first"))
			_, err := s.db.WriteIf(ctx, &b, skiff.WithToken(lost.Token))
			return err
		}
		s.delayClient()
		_ = timeOut(s.t, time.Second/4, retry)

		require.NoError(s.t, plainPut(s.ctx, s.db, "second"))
		time.Sleep(2 * lateBy)
		wantOrderedValue(s.t, s.DB(s.leader), "second")

		require.NoError(s.t, retry(s.ctx))
		wantOrderedValue(s.t, s.DB(s.leader), "first")
	})
}

func TestLateGrantUndoesNoRevoke(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	for name, grantAndRevoke := range map[string]func(adminScene){
		"after a timeout": func(s adminScene) {
			_ = timeOut(s.t, time.Second/4, func(ctx context.Context) error {
				return s.db.Cluster().Grant(ctx, "app", salaries)
			})
			require.NoError(s.t, s.revoke())
		},
		"after an election": func(s adminScene) {
			require.NoError(s.t, errors.Join(s.grant(), s.revoke(), s.transfer()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			eachAdminScene(t, func(s adminScene) {
				s.delayClient()
				grantAndRevoke(s)

				time.Sleep(2 * lateBy)
				roles, err := s.DB(s.leader).Cluster().Roles(s.ctx)
				require.NoError(s.t, err)
				if len(roles[0].Read) != 1 {
					s.t.Errorf("role %s reads %q, want only public/", roles[0].Name, roles[0].Read)
				}
			})
		})
	}
}

// The first copy of a Leave arrives after its member has joined again, and after an election.
func TestLateLeaveAfterAnElectionRemovesNobody(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	eachAdminScene(t, func(s adminScene) {
		s.delayClientAfterTermRequest()
		begun := time.Now()
		require.NoError(s.t, clustertest.InOrder(adminScene.leave, adminScene.replaceDisk, adminScene.join)(s))
		s.Transfer((s.leader + 2) % 4)
		if took := time.Since(begun); took < time.Second || took >= lateBy {
			s.t.Fatalf("the calls took %v, so no copy is under way; want at least 1s and less than %v", took, lateBy)
		}

		time.Sleep(2 * lateBy)
		if peers, err := s.DB(s.leader).Cluster().Peers(s.ctx); len(peers) != 4 {
			s.t.Errorf("got %d members, %v, want 4", len(peers), err)
		}
	})
}

// Full disks refuse a new session, and an admin's client may have none yet. A late copy of a grant
// without a session could undo a revocation.
func TestOnlyRemovalsGoWithoutASession(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	eachAdminScene(t, func(s adminScene) {
		for _, i := range s.Members() {
			s.SetDiskFree(i, 1)
		}
		db := s.DB(s.serving).As("client") // this role has no session at the node
		clustertest.Until(s.t, "sessions are refused", func() bool {
			return errors.Is(s.DB(s.other).Delete(orderedKey, nil), skiff.ErrNoSpace)
		})

		_, tokenErr := db.Cluster().NewToken(s.ctx, "app")
		for _, err := range []error{db.Cluster().Grant(s.ctx, "app", salaries), tokenErr} {
			if !errors.Is(err, skiff.ErrNoSpace) || !errors.Is(err, skiff.ErrNotApplied) {
				s.t.Errorf("more access: got %v, want ErrNoSpace and ErrNotApplied", err)
			}
		}

		require.NoError(s.t, db.Cluster().Revoke(s.ctx, "app", salaries))
		require.NoError(s.t, db.Cluster().RevokeTokens(s.ctx, "app"))
		require.NoError(s.t, db.Cluster().RemoveRole(s.ctx, "app"))
		if roles, err := db.Cluster().Roles(s.ctx); len(roles) != 1 {
			s.t.Errorf("got the roles %+v, %v, want only the admin", roles, err)
		}
	})
}
