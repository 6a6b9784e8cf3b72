package access_test

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/kv/commitlevel"
	"github.com/skiffdb/skiff/internal/kv/lease"
	"github.com/skiffdb/skiff/internal/kv/protocol"
	"github.com/skiffdb/skiff/internal/membership"
	"github.com/skiffdb/skiff/internal/rpc"
	"github.com/skiffdb/skiff/internal/statemachine/access"
	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// A client without a role is denied every request, except the methods in free. A new method fails
// this test until it is listed here with a valid request.
func TestEveryRequestNeedsPermission(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		ctx := t.Context()
		n, _ := clustertest.StartSingleNode(t, ctx, nil)
		changes := []access.Change{{Op: access.Grant, Role: "root", Right: access.Administer}}
		grant := access.EncodeChanges(changes)
		if r, err := n.Replica.Propose(ctx, command.EncodeAccess(grant)); err != nil || r.Status != command.StatusOK {
			t.Fatalf("grant: got %+v, %v, want StatusOK", r, err)
		}
		removal := []access.Change{{Op: access.Remove, Role: "app"}}
		config, done := n.Clients.Accept(rpc.ClientInfo{})
		defer done.Close()

		key, number := clustertest.Name("k"), make([]byte, 8)
		free := []byte{
			protocol.MethodPing, protocol.MethodCluster, protocol.MethodCloseView, protocol.MethodUnlockKey, protocol.MethodCloseWatch,
			protocol.MethodLevel,
		}
		requests := map[byte][]byte{
			protocol.MethodSubmit:       command.EncodeRegister(command.Proof{}),
			protocol.MethodResubmit:     command.EncodeRegister(command.Proof{}),
			protocol.MethodGet:          append([]byte{byte(skiff.StaleReads)}, key...),
			protocol.MethodHas:          append([]byte{byte(skiff.StaleReads)}, key...),
			protocol.MethodOpenView:     append(number, byte(skiff.StaleReads)),
			protocol.MethodViewGet:      nil, // needs a view
			protocol.MethodViewGetMany:  nil,
			protocol.MethodViewHas:      nil,
			protocol.MethodScan:         nil,
			protocol.MethodProperty:     []byte("leveldb.stats"),
			protocol.MethodDBStats:      nil,
			protocol.MethodSizeOf:       clustertest.Marshal([]util.Range{{Start: key, Limit: clustertest.Name("l")}}),
			protocol.MethodCompact:      clustertest.Marshal(util.Range{}),
			protocol.MethodStats:        nil,
			protocol.MethodChecksum:     nil,
			protocol.MethodAdmin:        clustertest.Marshal(membership.Change{Op: membership.OpLeave, Address: n.Address()}),
			protocol.MethodPeers:        nil,
			protocol.MethodTimeOf:       append([]byte{byte(skiff.StaleReads)}, binary.BigEndian.AppendUint64(nil, 1)...),
			protocol.MethodLockKey:      key,
			protocol.MethodRights:       nil,
			protocol.MethodChangeRights: clustertest.Marshal(protocol.Call[access.Change]{ID: 1, Items: removal}),
			protocol.MethodCheckToken:   make([]byte, len(access.Token{})), // a token of no role
			protocol.MethodExplain:      clustertest.Marshal(access.Any),
			protocol.MethodHash:         nil,
			protocol.MethodPoll:         nil,
			protocol.MethodBackup:       nil,
			protocol.MethodLimits:       clustertest.Marshal(nil),
			protocol.MethodReached:      clustertest.Marshal(commitlevel.Request{}),
			protocol.MethodKeepPrevious: clustertest.Marshal(protocol.Call[[]byte]{ID: 2, Items: [][]byte{key}}),
			protocol.MethodLease:        clustertest.Marshal(lease.Request{Op: lease.Renew, ID: 1}),
			protocol.MethodWatch: clustertest.Marshal(protocol.WatchRequest{
				ID:     1,
				Ranges: []util.Range{{Start: key, Limit: clustertest.Name("l")}},
				Begin:  true,
			}),
		}
		for _, method := range free {
			requests[method] = number
		}
		for method := range byte(255) {
			payload, listed := requests[method]
			request := protocol.WithDeadline(ctx, payload)
			require.NoError(t, config.Budget.Acquire(ctx, len(request)))
			reply, err := config.Handler(ctx, method, request)
			config.Budget.Release(len(request))
			err = protocol.DecodeError(err)
			switch {
			case err != nil && err.Error() == protocol.Unknown(method).Error():
				if listed {
					t.Errorf("method %d does not exist", method)
				}
			case !listed:
				t.Errorf("method %d is not in this test", method)
			case slices.Contains(free, method):
				if err != nil {
					t.Errorf("method %d: %v", method, err)
				}
			case payload == nil && !errors.Is(err, skiff.ErrDenied) && reply == nil: // fails because the client cannot have a view
			case !errors.Is(err, skiff.ErrDenied):
				t.Errorf("method %d is served: got %v, want ErrDenied", method, err)
			}
		}
	})
}

// An admin's requests are checked too. The admin permission does not include writing user keys.
func TestRefusedAdminRequests(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, nil)
		ctx, root := clustertest.Context(t), c.RawClient(a, "root")
		if _, _, err := c.As(a, "root").AppendLeased(ctx, time.Minute, []byte("k"), nil); !errors.Is(err, skiff.ErrDenied) {
			t.Errorf("a grant with a user key: got %v, want ErrDenied", err)
		}
		grant := func(id uint64, name []byte) []byte {
			return clustertest.Marshal(lease.Request{Op: lease.Grant, TTL: time.Minute, ID: id, Name: name})
		}
		for _, test := range []struct {
			name    string
			method  byte
			payload []byte
		}{
			{"a grant with a reserved key", protocol.MethodLease, grant(1, []byte("\xff"))},
			{"a grant with an invalid ID", protocol.MethodLease, grant(1<<60, clustertest.Name("k"))},
			{"permissions as a command", protocol.MethodSubmit, command.EncodeAccess(access.EncodeChanges(nil))},
			{"previous values as a command", protocol.MethodSubmit, command.EncodePrevious(nil)},
		} {
			if _, err := root.Call(ctx, test.method, test.payload); err == nil ||
				!strings.Contains(err.Error(), protocol.ErrMalformed.Error()) {
				t.Errorf("%s: got %v, want ErrMalformed", test.name, err)
			}
		}
	})
}

// A client of 0.20.0 sends a grant without a session while the disks are full.
func TestNodeRefusesAGrantWithoutASession(t *testing.T) {
	t.Parallel()
	clustertest.Bubble(t, func(t *testing.T) {
		c, a := clustertest.NewWithRoles(t, 1, nil)
		grant := []access.Change{{Op: access.Grant, Role: "app", Right: access.Administer}}
		call := clustertest.Marshal(protocol.Call[access.Change]{ID: 1, Items: grant})

		_, err := c.RawClient(a, "root").Call(t.Context(), protocol.MethodChangeRights, call)
		if !errors.Is(err, skiff.ErrRejected) {
			t.Errorf("got %v, want ErrRejected", err)
		}
	})
}
