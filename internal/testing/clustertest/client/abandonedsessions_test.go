package client_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/statemachine"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Programs that write once and exit without Close leak their sessions, until MaxSessions is
// reached. A minute later, idle sessions expire and new writers are accepted. An idle writer whose
// session has expired can still write, but can no longer resolve its old tokens.
func TestAbandonedSessionsExpire(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := context.Background()
		n, network := clustertest.StartSingleNode(t, ctx, nil)
		dial := func() *skiff.DB {
			db, err := skiff.Dial(ctx, []string{clustertest.SingleNodeAddr}, skiff.DialOptions{Transport: network.Host("client")})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, db.Close()) })
			return db
		}
		silent := dial()
		require.NoError(t, silent.Put([]byte("silent"), []byte("before"), nil))
		lost := loseReply(t, silent, func() { network.Cut(clustertest.SingleNodeAddr, "client") })
		network.Heal()

		var gone sync.WaitGroup
		for range 512 {
			gone.Go(func() {
				for range statemachine.MaxSessions / 512 {
					_, err := n.Replica.Propose(ctx, command.EncodeRegister(command.Proof{}))
					require.NoError(t, err)
				}
			})
		}
		gone.Wait()

		late := dial()
		if err := late.Put([]byte("late"), nil, nil); !errors.Is(err, skiff.ErrTooManyWriters) {
			t.Fatalf("with %d sessions: got %v, want ErrTooManyWriters", statemachine.MaxSessions, err)
		}

		time.Sleep(time.Minute + 5*time.Second)
		require.NoError(t, late.Put([]byte("late"), nil, nil))

		require.NoError(t, silent.Put([]byte("silent"), []byte("after"), nil))
		if _, err := silent.Resolve(ctx, lost); !errors.Is(err, skiff.ErrSessionExpired) || !errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("the token of an expired session: got %v, want ErrSessionExpired and ErrUnknownOutcome", err)
		}
		var b leveldb.Batch
		b.Put([]byte("silent"), []byte("lost"))
		if _, err := silent.WriteIf(ctx, &b, skiff.WithToken(lost)); !errors.Is(err, skiff.ErrSessionExpired) {
			t.Errorf("a retry with that token: got %v, want ErrSessionExpired", err)
		}
		if value, err := silent.Get([]byte("silent"), nil); err != nil || string(value) != "after" {
			t.Errorf("got %q, %v, want 'after'", value, err)
		}
	})
}

// loseReply calls cut, makes a write whose reply is lost, and returns the write's token.
func loseReply(t *testing.T, db *skiff.DB, cut func()) skiff.Token {
	t.Helper()
	cut()
	ctx, cancel := context.WithTimeout(context.Background(), 100*time.Millisecond)
	defer cancel()
	err := db.WithContext(ctx).Put([]byte("silent"), []byte("lost"), nil)
	e := new(skiff.Error)
	if !errors.As(err, &e) || e.Token == "" {
		t.Fatalf("a write whose result is lost: got %v, want an error with a token", err)
	}
	return e.Token
}
