package membership

import (
	"testing"
	"time"

	"github.com/vmihailenco/msgpack/v5"

	"github.com/skiffdb/skiff/internal/base/msgpackutil"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// releasedLeave has the fields of a request to leave in the latest release.
type releasedLeave struct {
	Op       ChangeOp
	Address  string
	Stopping bool `msgpack:",omitempty"`
	Refused  bool `msgpack:",omitempty"`
}

func TestStopStageIsEncodedAsTheReleasedFlags(t *testing.T) {
	for stage, released := range map[StopStage]releasedLeave{
		NotStopping:      {Op: OpLeave, Address: "a"},
		StopFirstRequest: {Op: OpLeave, Address: "a", Stopping: true},
		StopAfterRefusal: {Op: OpLeave, Address: "a", Stopping: true, Refused: true},
	} {
		change := Change{Op: OpLeave, Address: "a", Stop: stage}
		if got := recode[Change](t, released); got != change {
			t.Errorf("%+v is decoded as %+v, want %+v", released, got, change)
		}

		change.TimeLeft = time.Second
		if got := recode[releasedLeave](t, change); got != released {
			t.Errorf("the latest release decodes %+v as %+v, want %+v", change, got, released)
		}
		if got := recode[Change](t, change); got != change {
			t.Errorf("got %+v, want %+v", got, change)
		}
	}
}

// recode encodes a message, and decodes it as a T.
func recode[T any](t *testing.T, message any) (decoded T) {
	t.Helper()
	encoded, err := msgpack.Marshal(message)
	require.NoError(t, err)
	require.NoError(t, msgpackutil.Unmarshal(encoded, &decoded))
	return decoded
}
