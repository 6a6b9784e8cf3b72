package consensus_test

import (
	"errors"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A peer must not be able to propose commands that only the leader may create. An unsupported
// feature level would stop all nodes, an admission would replace a member, and a reserved key would
// confuse later versions.
func TestPeerCannotProposeLeaderCommands(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.StartWithManualElections(t, 1, nil)
		n := c.Nodes[0]
		for name, cmd := range map[string][]byte{
			"level": command.EncodeLevel(command.Level{Number: 99, Since: "9.9"}),
			"init":  command.EncodeInit(make([]byte, 16)),
			"admit": command.EncodeAdmit(n.Address(), make([]byte, 16)),
			"key of a later version": command.EncodeWrites(1, command.Proof{}, 1, 1, nil, [][]byte{
				command.EncodeWrite(clustertest.Ops(clustertest.PutOp("k", "v"), command.Op{Key: []byte("\x03k")})),
			}),
		} {
			for method, payload := range map[byte][]byte{
				protocol.MethodPropose:    cmd,
				protocol.MethodProposeFor: protocol.WithCaller(string(access.Client("")), cmd),
			} {
				_, err := n.Services.Node(c.Ctx, method, payload)
				if err = protocol.DecodeError(err); !errors.Is(err, skiff.ErrNotApplied) {
					t.Errorf("%s by method %d: got %v, want ErrNotApplied", name, method, err)
				}
			}
		}
		require.NoError(t, n.DB().Put([]byte("k"), []byte("v"), nil))
	})
}
