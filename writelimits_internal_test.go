package skiff

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/kv/session"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/memnet"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Each pair and condition counts at least the size of its encoding towards the limits. So a batch
// within the limits fits into a frame, however many tiny pairs it has.
func TestLargestWriteFitsIntoFrame(t *testing.T) {
	t.Parallel()
	const n, head = 20, 64 + 18*command.MaxKept // size of the command's header
	kept := slices.Repeat([]command.Span{{First: math.MaxUint64, Count: math.MaxUint64}}, command.MaxKept)
	for _, size := range []int{0, 1, 255, 256, 65536} { // the sizes at which msgpack's length fields grow
		b := make([]byte, size)
		for name, one := range map[string]command.Write{
			"puts":      {Ops: []command.Op{{Key: b, Value: b}}},
			"deletions": {Ops: []command.Op{{Key: b, Kind: command.OpDelete}}},
			"versions":  {Conditions: []command.Condition{{Kind: command.CondVersion, Key: b, Version: math.MaxUint64}}},
			"values":    {Conditions: []command.Condition{{Kind: command.CondValue, Key: b, Value: b}}},
			"ranges":    {Conditions: []command.Condition{{Kind: command.CondRange, Key: b, Limit: b, Version: math.MaxUint64}}},
		} {
			w := command.Write{Ops: slices.Repeat(one.Ops, n), Conditions: slices.Repeat(one.Conditions, n)}
			cmd := command.EncodeWrites(math.MaxUint64, command.Proof{}, math.MaxUint64, math.MaxUint64, kept, [][]byte{command.EncodeWrite(w)})
			sent := len(protocol.WithDeadline(t.Context(), cmd))
			if (session.Limits{Key: size, Value: size, Batch: sent - head - 1, Reads: math.MaxInt}).Check(w) == nil {
				t.Errorf("%d %s of %d bytes take %d bytes, but count as less towards the limits", n, name, size, sent)
			}
		}
	}
	if room := maxClientMessage - maxBatchSizeLimit; room < head {
		t.Errorf("a frame is only %d bytes larger than the largest batch", room)
	}
}

// A batch whose keys and values fit, but whose encoding does not, is rejected as too large. If it
// were sent, the connection would break, and its result would be unknown.
func TestBatchOfTinyPairsIsTooLarge(t *testing.T) {
	t.Parallel()
	testmode.OnlyDeep(t)
	bubble(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
		defer cancel()
		const addr = "/ip4/10.0.0.1/tcp/9490"
		network := memnet.New()
		startedNode(t, ctx, addr, Options{
			InMemory: true, Transport: network.Host(addr), Timing: Timing{HeartbeatTimeout: 50 * time.Millisecond}, Limits: Limits{MaxBatchSize: maxBatchSizeLimit},
		})
		db, err := Dial(ctx, []string{addr}, DialOptions{Transport: network.Host("client"), MaxBatchSize: maxBatchSizeLimit})
		require.NoError(t, err)
		defer db.Close()
		pair := bytes.Repeat([]byte("p"), 8)
		w := command.Write{Ops: slices.Repeat([]command.Op{{Key: pair, Value: pair}}, maxBatchSizeLimit/16)}
		if err := db.write("write", w); !errors.Is(err, ErrTooLarge) || errors.Is(err, ErrUnknownOutcome) {
			t.Errorf("%d pairs: %v", len(w.Ops), err)
		}
	})
}
