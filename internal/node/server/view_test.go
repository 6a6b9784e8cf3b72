package server

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/txn"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestOnlyReadsTravelWithOpenView(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ask, _ := connect(t, fake{opening: func() { t.Error("a view was opened") }})
		plain := make([]byte, 8+1) // view ID, consistency
		for _, method := range []byte{protocol.MethodSubmit, protocol.MethodOpenView, protocol.MethodWatch} {
			if _, err := ask(protocol.MethodOpenView, append(plain, method)); err == nil || err.Error() != protocol.ErrMalformed.Error() {
				t.Errorf("method %d: got %v, want ErrMalformed", method, err)
			}
		}
	})
}

// endlessIterator counts its moves.
type endlessIterator struct {
	txn.VersionedIterator
	moves int
}

func (it *endlessIterator) Next() bool {
	it.moves++
	return true
}

func (it *endlessIterator) First() bool  { return it.Next() }
func (*endlessIterator) Key() []byte     { return nil }
func (*endlessIterator) Value() []byte   { return nil }
func (*endlessIterator) Version() uint64 { return 1 }
func (*endlessIterator) Expiry() int64   { return 0 }
func (*endlessIterator) Error() error    { return nil }
func (*endlessIterator) Release()        {}

type endlessView struct {
	fakeView
	it endlessIterator
}

func (v *endlessView) Iterator(func() context.Context, *util.Range, *opt.ReadOptions) txn.VersionedIterator {
	return &v.it
}

// One more move might have to pass any number of deleted keys.
func TestScanStopsAtMaxPairs(t *testing.T) {
	v := new(endlessView)
	_, err := scan(t.Context(), v, protocol.ScanRequest{MaxBytes: 1 << 10, MaxPairs: 3})
	require.NoError(t, err)
	if v.it.moves != 3 {
		t.Errorf("got %d moves, want 3", v.it.moves)
	}
}
