package session_test

import (
	"testing"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A peer of 0.20.0 sends and expects plain Limits.
func TestLimitsReplyExtendsLimits(t *testing.T) {
	convert := func(from, to any) {
		encoded, err := msgpack.Marshal(from)
		require.NoError(t, err)
		require.NoError(t, msgpackutil.Unmarshal(encoded, to))
	}

	want := session.Limits{Key: 1, Value: 2, Batch: 3, Reads: 4}
	var old session.Limits
	var reply session.LimitsReply
	convert(session.LimitsReply{Limits: want, End: []byte("k")}, &old)
	convert(want, &reply)
	if old != want || reply.Limits != want || reply.End != nil {
		t.Errorf("got %+v and %+v, want %+v in both", old, reply, want)
	}
}
