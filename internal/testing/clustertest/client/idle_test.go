package client_test

import (
	"context"
	"encoding/binary"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// An idle client closes its connection, and reconnects when it is used again. An open read view
// keeps the connection open.
func TestIdleClientHasNoConnection(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 24*time.Hour)
		defer cancel()
		n, network := clustertest.StartSingleNode(t, ctx, nil)
		const idle = time.Minute
		db, err := skiff.Dial(ctx, []string{clustertest.SingleNodeAddr}, skiff.DialOptions{
			Transport:         network.Host("client"),
			InactivityTimeout: idle,
		})
		require.NoError(t, err)
		defer db.Close()

		want := func(conns int, when string) {
			t.Helper()
			synctest.Wait()
			if got := n.Network.Connections(); got != conns {
				t.Errorf("%s: %d connections are open, want %d", when, got, conns)
			}
		}

		want(1, "after Dial")
		for range 3 {
			time.Sleep(3 * idle)
			want(0, "when nobody uses the client")
			require.NoError(t, db.Put([]byte("k"), []byte("v"), nil))
			want(1, "when it is used again")
		}

		for name, hold := range map[string]func() (read func() error, release func()){
			"a snapshot": func() (func() error, func()) {
				s, err := db.GetSnapshot()
				require.NoError(t, err)
				return func() error { _, err := s.Get([]byte("k"), nil); return err }, s.Release
			},
			"an iterator": func() (func() error, func()) {
				it := db.NewIterator(nil, nil)
				it.First()
				return func() error { it.First(); return it.Error() }, it.Release
			},
			"a transaction": func() (func() error, func()) {
				tx, err := db.OpenTransaction()
				require.NoError(t, err)
				return func() error { _, err := tx.Get([]byte("k"), nil); return err }, tx.Discard
			},
		} {
			read, release := hold()
			time.Sleep(4 * idle) // less than ViewTimeout
			want(1, "with "+name)
			if err := read(); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			release()
			time.Sleep(3 * idle)
			want(0, "without "+name)
		}

		if _, err := db.Get([]byte("none"), nil); err != leveldb.ErrNotFound {
			t.Errorf("an absent key: got %v, want leveldb.ErrNotFound", err)
		}
	})
}

// A node closes a connection that sends nothing or an incomplete request, and releases its memory.
func TestStalledClientsAreDisconnected(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	frame := func(typ byte, rest ...byte) []byte { // a frame with request ID 1
		return slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(9+len(rest))), []byte{typ, 0, 0, 0, 0, 0, 0, 0, 1}, rest)
	}
	const ask, part = 5, 8
	large := frame(ask, protocol.MethodSubmit, 0x02, 0x10, 0, 0) // 33 MiB

	for name, say := range map[string][]byte{
		"nothing":              nil,
		"half of a request":    frame(1, make([]byte, 10e3)...)[:5e3],
		"that a large comes":   large,
		"half a large request": slices.Concat(large, slices.Repeat(frame(part, make([]byte, 64<<10)...), 256)),
	} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
				defer cancel()
				n, network := clustertest.StartSingleNode(t, ctx, nil)

				for range 20 {
					c := clustertest.DialRaw(t, ctx, network, clustertest.SingleNodeAddr)
					go func() { _, _ = io.Copy(io.Discard, c) }()
					go func() {
						_, _ = c.Write(say)
						<-ctx.Done()
						_ = c.Close()
					}()
				}
				defer cancel()

				synctest.Wait()
				time.Sleep(5 * time.Minute)
				if open, usage := n.Network.Connections(), n.Clients.MemoryUsage(); open+int(usage) != 0 {
					t.Errorf("%d connections are open and hold %d bytes, want none", open, usage)
				}
			})
		})
	}
}
