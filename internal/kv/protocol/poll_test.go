package protocol

import (
	"math"
	"reflect"
	"slices"
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/feed"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// The hand-written encoding of a WatchReply is valid msgpack, and covers every field.
func TestWatchReplyIsMsgpack(t *testing.T) {
	if n := reflect.TypeFor[WatchReply]().NumField(); n != 6 {
		t.Fatalf("WatchReply has %d fields, want 6: update AppendTo and this test", n)
	}
	for _, want := range []WatchReply{
		{Commits: []feed.Commit{}, Hashes: []uint64{7}, Index: 3, Stale: true},
		{Index: 9, Shared: true, Expiries: []uint64{math.MaxUint64, 0, 1 << 50}, Hashes: []uint64{math.MaxUint64, 0}, Commits: []feed.Commit{
			{Index: 8, Time: -1, Changes: []feed.Change{{Name: []byte("a"), Deleted: true}, {Name: []byte("b"), Value: []byte{}}}},
			{Index: 9, Time: 1 << 50, Previous: true, Changes: []feed.Change{
				{Name: []byte("c"), Value: make([]byte, 300), Previous: []byte("old"), PreviousVersion: 3},
			}},
		}},
	} {
		var got WatchReply
		if err := msgpackutil.Unmarshal(want.AppendTo(nil), &got); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

// A PollRequest that decodes keeps its numbers when it is encoded again.
func FuzzPollRequest(f *testing.F) {
	for _, seed := range []any{
		PollRequest{}, PollRequest{Numbers{1, math.MaxUint64}, Numbers{2, 3}}, map[string][]byte{"IDs": {1, 2, 3}},
	} {
		b, err := Encode(seed, nil)
		require.NoError(f, err)
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		var r, again PollRequest
		if msgpackutil.Unmarshal(b, &r) != nil {
			return
		}
		b, err := msgpack.Marshal(&r)
		if err == nil {
			err = msgpackutil.Unmarshal(b, &again)
		}
		if err != nil || !slices.Equal(r.IDs, again.IDs) || !slices.Equal(r.After, again.After) {
			t.Errorf("%+v became %+v, %v", r, again, err)
		}
	})
}
