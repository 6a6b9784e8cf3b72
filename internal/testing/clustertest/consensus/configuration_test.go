package consensus_test

import (
	"bytes"
	"reflect"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/skiffdb/skiff/internal/consensus"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// allocated returns the number of bytes that fn allocates. No other goroutine may run.
func allocated(fn func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

// A configuration survives encoding and decoding.
func FuzzDecodeConfiguration(f *testing.F) {
	f.Add(raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{
		{ID: "/ip4/10.0.0.1/tcp/9490", Address: "/ip4/10.0.0.1/tcp/9490"},
		{ID: "b", Address: "b"},
	}}))
	f.Add([]byte{0xdd, 0xff, 0xff, 0xff, 0xff})
	f.Add(bytes.Repeat([]byte{0x91}, 5000))

	f.Fuzz(func(t *testing.T, data []byte) {
		var c raft.Configuration
		var err error
		if used := allocated(func() { c, err = consensus.DecodeConfiguration(data) }); used > 1<<20+1000*uint64(len(data)) {
			t.Errorf("%d bytes were allocated for %d, want at most 1 MiB and 1,000 per byte", used, len(data))
		}
		if err != nil {
			return
		}

		again, err := consensus.DecodeConfiguration(raft.EncodeConfiguration(c))
		require.NoError(t, err)
		if len(again.Servers) != len(c.Servers) || len(c.Servers) > 0 && !reflect.DeepEqual(again, c) {
			t.Errorf("%+v became %+v in a round trip, want no change", c, again)
		}
	})
}
