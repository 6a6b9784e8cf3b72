package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/rpc/wire"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// newClient connects a client to the second node.
func newClient(a *clustertest.Inspected) *skiff.DB {
	a.T.Helper()
	db, err := skiff.Dial(a.Ctx, []string{a.Addrs[1]}, skiff.DialOptions{Transport: a.Net.Host("client")})
	require.NoError(a.T, err)
	return db
}

// sessionIDs returns the sessions in the state of the first node, after it has caught up.
func sessionIDs(a *clustertest.Inspected) (ids []uint64) {
	a.T.Helper()
	require.NoError(a.T, a.Nodes[0].ReadConsensus(a.Ctx))
	require.NoError(a.T, a.Nodes[0].Machine.Store().Sessions(func(id uint64, _ []byte) error { ids = append(ids, id); return nil }))
	return ids
}

func sessions(a *clustertest.Inspected) int { return len(sessionIDs(a)) }

// TestCloseRemovesSession checks that Close removes the client's session, unless the outcome of a
// write is still unknown.
func TestCloseRemovesSession(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		before := sessions(a)
		for i := range 20 {
			db := newClient(a)
			require.NoError(t, db.Put(fmt.Append(nil, i), nil, nil))
			require.NoError(t, db.Close())
		}
		if n := sessions(a); n != before {
			t.Errorf("got %d sessions, want %d", n, before)
		}

		db := newClient(a)
		require.NoError(t, db.Put([]byte("k"), nil, nil))
		a.Net.Cut(a.Addrs[1], "client")
		ctx, cancel := context.WithTimeout(a.Ctx, 100*time.Millisecond)
		defer cancel()
		if err := db.WithContext(ctx).Put([]byte("k"), nil, nil); !errors.Is(err, skiff.ErrUnknownOutcome) {
			t.Errorf("a write whose answer is lost: got %v, want ErrUnknownOutcome", err)
		}

		a.Net.Heal()
		time.Sleep(5 * time.Second)
		require.NoError(t, db.Put([]byte("k"), nil, nil)) // so that Close can reach the leader
		require.NoError(t, db.Close())
		if n := sessions(a); n != before+1 {
			t.Errorf("got %d sessions, want the %d from before and the one with an unknown outcome", n, before)
		}
	})
}

// TestSessionsPerClientAreLimited registers many sessions over one connection. Their number is
// limited, and closed sessions do not count.
func TestSessionsPerClientAreLimited(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		greedy, other := a.Client(0, wire.KindClient), a.Client(0, wire.KindClient)
		var last uint64
		for range session.MaxOpened {
			last = a.OpenSession(greedy)
		}
		if _, err := a.Call(greedy, protocol.MethodSubmit,
			command.EncodeRegister(command.Proof{})); !errors.Is(protocol.DecodeError(err), skiff.ErrTooManyWriters) {
			t.Errorf("beyond the limit: got %v, want ErrTooManyWriters", err)
		}
		a.OpenSession(other)
		_, err := a.Call(greedy, protocol.MethodSubmit, command.EncodeEnd(last, command.Proof{}))
		require.NoError(t, err)
		require.NoError(t, a.Nodes[0].ReadConsensus(a.Ctx))
		a.OpenSession(greedy)
	})
}

// TestOneSessionPerClient checks that each client opens exactly one session.
func TestOneSessionPerClient(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	clustertest.Bubble(t, func(t *testing.T) {
		const clients, writes = 1100, 3
		a := clustertest.StartForRawConns(t)
		before, known := a.Nodes[0].Raft.LastIndex(), sessions(a)

		dbs := make([]*skiff.DB, clients)
		for i := range dbs {
			dbs[i] = newClient(a)
		}
		for range writes {
			for i, db := range dbs {
				require.NoError(t, db.Put(fmt.Append(nil, i), nil, nil))
			}
		}

		if n := sessions(a) - known; n != clients {
			t.Errorf("%d clients have %d sessions, want one each", clients, n)
		}
		// Each client needs one entry for its session, and one for each write.
		if n, most := a.Nodes[0].Raft.LastIndex()-before, uint64(clients*(writes+1)+10); n > most {
			t.Errorf("got %d log entries for %d writes of %d clients, want at most %d", n, clients*writes, clients, most)
		}

		var closing sync.WaitGroup
		for _, db := range dbs {
			closing.Go(func() { _ = db.Close() })
		}
		closing.Wait()
		if n := sessions(a); n != known {
			t.Errorf("%d sessions are left, want %d", n, known)
		}
	})
}

// A client can guess other clients' session IDs, because they are log indexes. It must not be able
// to use such a session's next sequence number, which would make the owner's write look like a
// duplicate. Nor may it cancel that write, or close the session.
func TestForeignSessionIsRefused(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		a := clustertest.StartForRawConns(t)
		before := sessionIDs(a)
		victim := newClient(a)
		defer victim.Close()
		require.NoError(t, victim.Put([]byte("first"), nil, nil))

		sessions := sessionIDs(a)
		session := sessions[len(sessions)-1]
		if len(sessions) != len(before)+1 {
			t.Fatalf("got sessions %v, want one more than %v", sessions, before)
		}

		next := uint64(2) // the victim's next sequence number
		attacker := a.Client(0, wire.KindClient)
		own, secret := a.OpenSession(attacker), command.Proof{}
		put := [][]byte{command.EncodeWrite(clustertest.Ops(clustertest.PutOp("theirs", "v")))}

		for name, attack := range map[string]func(seq uint64) []byte{
			"write":   func(seq uint64) []byte { return command.EncodeWrites(session, secret, seq, 0, nil, put) },
			"resolve": func(seq uint64) []byte { return command.EncodeResolve(session, secret, seq) },
			"resolve with a proof of its": func(seq uint64) []byte {
				return command.EncodeResolve(session, secret.ForWrite(own, seq), seq)
			},
			"forget": func(seq uint64) []byte { return command.EncodeWrites(session, secret, seq, seq+100, nil, nil) },
			"end":    func(uint64) []byte { return command.EncodeEnd(session, secret) },
		} {
			reply, err := a.Call(attacker, protocol.MethodSubmit, attack(next))
			require.NoError(t, err)
			if r, err := command.DecodeResult(reply[1+reply[0]:]); err != nil || r.Status != command.StatusNoSession {
				t.Errorf("%s: the attacker gets %+v, %v, want StatusNoSession", name, r, err)
			}

			require.NoError(t, victim.Put([]byte(name), []byte("mine"), nil))
			if v, err := victim.Get([]byte(name), nil); err != nil || string(v) != "mine" {
				t.Errorf("%s: the write was acknowledged, and the key is %q, %v, want \"mine\"", name, v, err)
			}
			next++
		}

		if got, want := sessionIDs(a), append(sessions, own); !slices.Equal(got, want) {
			t.Errorf("the sessions are %v, want %v", got, want)
		}
		if _, err := victim.Get([]byte("theirs"), nil); !errors.Is(err, leveldb.ErrNotFound) {
			t.Errorf("the attacker's key: got %v, want leveldb.ErrNotFound", err)
		}
	})
}
