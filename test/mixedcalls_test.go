package test

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// callWithIDs makes the calls that carry an ID, through each node. follower is a node of the released
// version.
func (m *mixed) callWithIDs(follower int) {
	m.t.Helper()
	ctx := testmode.Context(m.t)
	for _, i := range m.Members() {
		admin := m.DB(i).Cluster()
		prefix := []byte{'p', byte(i)}
		require.NoError(m.t, admin.KeepPrevious(ctx, prefix))
		for _, err := range m.DB(i).Watch(ctx, util.BytesPrefix(prefix), skiff.WithPrevious()) {
			require.NoError(m.t, err)
			break
		}
		require.NoError(m.t, admin.KeepPrevious(ctx))

		// A node checks for TLS only after it has decoded the request.
		err := admin.Grant(ctx, "app", skiff.Rights{Read: [][]byte{prefix}})
		if !errors.Is(err, skiff.ErrRejected) || !strings.Contains(err.Error(), "TLS") {
			m.t.Errorf("Grant through node %d: got %v, want a refusal for lack of TLS", i, err)
		}
		require.NoError(m.t, admin.Join(ctx, m.Address(follower)))
		require.NoError(m.t, admin.Weaken(ctx, m.Address(follower), time.Minute))
		require.NoError(m.t, admin.Weaken(ctx, m.Address(follower), 0))
		m.writeAfterTimeout(ctx, m.DB(i))
	}
}

// writeAfterTimeout lets a write time out, writes again, and then retries the first with its token.
func (m *mixed) writeAfterTimeout(ctx context.Context, db *skiff.DB) {
	m.t.Helper()
	var b leveldb.Batch
	b.Delete([]byte("timed out"))

	var err error
	for timeout := time.Duration(0); !errors.Is(err, skiff.ErrUnknownOutcome); timeout += 10 * time.Microsecond {
		require.NoError(m.t, ctx.Err())
		short, cancel := context.WithTimeout(ctx, timeout%(20*time.Millisecond))
		_, err = db.WriteIf(short, &b)
		cancel()
	}
	lost, _ := errors.AsType[*skiff.Error](err)

	_, err = db.WriteIf(ctx, &b)
	require.NoError(m.t, err)
	_, err = db.WriteIf(ctx, &b, skiff.WithToken(lost.Token))
	require.NoError(m.t, err)
}
