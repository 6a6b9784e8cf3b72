package client_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// At 96 kbit/s, one write of 128 KiB takes longer than a connection's write timeout of 10 s.
// crypto/tls does not allow another write after a timeout.
func TestLargeMessagesOnSlowLinkWithTLS(t *testing.T) {
	testmode.OnlyFull(t)
	const bandwidth = 96_000 / 8
	key, value := []byte("large"), make([]byte, 768<<10)
	_, _ = rand.Read(value) // never fails

	for name, transfer := range map[string]func(context.Context, *skiff.DB) error{
		"get": func(_ context.Context, db *skiff.DB) error {
			got, err := db.Get(key, nil)
			return errors.Join(err, compareValues(got, value))
		},
		"scan": func(_ context.Context, db *skiff.DB) error {
			it := db.NewIterator(nil, nil)
			defer it.Release()
			it.Next()
			return errors.Join(it.Error(), compareValues(it.Value(), value))
		},
		"backup": func(ctx context.Context, db *skiff.DB) error {
			_, err := db.Cluster().Backup(ctx, io.Discard)
			return err
		},
		"put": func(_ context.Context, db *skiff.DB) error { return db.Put(key, value, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			clustertest.Bubble(t, func(t *testing.T) {
				authority := clustertest.NewAuthority(t)
				c := clustertest.PrepareTLS(t, authority, 1)
				c.Options.InMemory = true
				c.StartAll()
				require.NoError(t, c.Node(0).DB().Put(key, value, nil))

				db, err := skiff.Dial(t.Context(), c.Addrs, skiff.DialOptions{
					Transport:  c.Net.Host("client"),
					TLS:        authority.MemberTLS(c.Addrs[0]), // a backup needs admin permissions
					RPCTimeout: 5 * time.Second,                 // a TLS record takes 1.4 s
				})
				require.NoError(t, err)
				defer db.Close()
				c.Net.SetLinks(memnet.Link{Delay: 10 * time.Millisecond, Bandwidth: bandwidth})

				ctx, begun := clustertest.Context(t), time.Now()
				require.NoError(t, transfer(ctx, db.WithContext(ctx)))

				once := time.Duration(len(value)) * time.Second / bandwidth
				if took := time.Since(begun); took > once*5/4 {
					t.Errorf("took %v on the fake clock, want one transfer of %v", took, once)
				}
			})
		})
	}
}

func compareValues(got, want []byte) error {
	if !bytes.Equal(got, want) {
		return fmt.Errorf("got %d bytes that differ from the %d stored ones", len(got), len(want))
	}
	return nil
}
