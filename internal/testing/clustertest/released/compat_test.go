//nolint:staticcheck // uses the deprecated names on purpose
package released_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

var (
	_ clustertest.LevelDB[*leveldb.Snapshot, *leveldb.Transaction] = (*leveldb.DB)(nil)
	_ clustertest.LevelDB[*skiff.Snapshot, *skiff.Transaction]     = (*skiff.DB)(nil)

	_ clustertest.LevelSnapshot = (*leveldb.Snapshot)(nil)
	_ clustertest.LevelSnapshot = (*skiff.Snapshot)(nil)

	_ clustertest.LevelTransaction = (*leveldb.Transaction)(nil)
	_ clustertest.LevelTransaction = (*skiff.Transaction)(nil)
)

// TestMethodsOfGoleveldb checks that Skiff's types have all methods of the linked goleveldb, with
// the same signatures. It fails if a new goleveldb version adds methods.
func TestMethodsOfGoleveldb(t *testing.T) {
	for _, pair := range []struct{ theirs, ours reflect.Type }{
		{reflect.TypeFor[*leveldb.DB](), reflect.TypeFor[*skiff.DB]()},
		{reflect.TypeFor[*leveldb.Snapshot](), reflect.TypeFor[*skiff.Snapshot]()},
		{reflect.TypeFor[*leveldb.Transaction](), reflect.TypeFor[*skiff.Transaction]()},
	} {
		for their := range pair.theirs.Methods() {
			our, found := pair.ours.MethodByName(their.Name)
			if !found {
				t.Errorf("%v has no %s", pair.ours, their.Name)
			} else if want, got := signature(their), signature(our); got != want {
				t.Errorf("%v has %s as %s, want %s", pair.ours, their.Name, got, want)
			}
		}
	}
}

// signature returns a method's type as a string, normalized so that corresponding types of
// goleveldb and Skiff compare equal.
func signature(m reflect.Method) string {
	return strings.NewReplacer(
		"*leveldb.DB,", "*skiff.DB,", "*leveldb.DB)", "*skiff.DB)",
		"*leveldb.Snapshot", "*skiff.Snapshot",
		"*leveldb.Transaction", "*skiff.Transaction",
	).Replace(m.Type.String())
}

// A program that uses the names from commit 12eff52 still compiles and behaves the same.
func TestDeprecatedNames(t *testing.T) {
	clustertest.Bubble(t, func(t *testing.T) {
		c := clustertest.New(t, 1, nil)
		node, ctx := c.Node(0), clustertest.Context(t)

		b := new(leveldb.Batch)
		b.Put([]byte("k"), []byte("v"))
		require.NoError(t, node.DB().WithConsistency(skiff.Linearizable).Write(b, nil))
		if value, err := node.DB().WithConsistency(skiff.Stale).Get([]byte("k"), nil); err != nil || string(value) != "v" {
			t.Errorf("a stale read: got %q, %v, want 'v'", value, err)
		}

		if _, err := node.DB().WriteIf(ctx, b, skiff.Once("no token")); err == nil {
			t.Error("a write with an invalid token succeeds")
		}
		if peers := peersOf(t, ctx, node); len(peers) != 1 || !peers[0].Self {
			t.Errorf("got the peers %+v, want only the node itself", peers)
		}
		if installs := node.Stats().SnapshotTransfers; !slices.Equal(installs, []skiff.Install{}) {
			t.Errorf("got the snapshot transfers %+v, want none", installs)
		}
		if err := node.Leave(ctx, node.Address(), skiff.Force); !errors.Is(err, skiff.ErrQuorum) {
			t.Errorf("the only member leaves: got %v, want ErrQuorum", err)
		}
	})

	for _, test := range []struct {
		event skiff.Event
		want  string
	}{
		{skiff.TransferProgress{Peer: "a"}, "a in progress"}, {skiff.SnapshotReceived{Peer: "b"}, "b installed"},
	} {
		if got := describeInstall(test.event); got != test.want {
			t.Errorf("got %q, want %q", got, test.want)
		}
	}

	if !errors.Is(skiff.ErrNodeRemoved, skiff.ErrRemoved) || !errors.Is(skiff.ErrNodeReplaced, skiff.ErrReplaced) ||
		!errors.Is(skiff.ErrPeerRefused, skiff.ErrRefused) {
		t.Error("errors do not match their former names")
	}
}

func peersOf(t *testing.T, ctx context.Context, node *skiff.Node) []skiff.Peer {
	peers, err := node.Peers(ctx)
	require.NoError(t, err)
	return peers
}

func describeInstall(event skiff.Event) string {
	switch event.Kind() {
	case skiff.KindInstallProgress:
		return event.(skiff.InstallProgress).Peer + " in progress"
	case skiff.KindInstalled:
		return event.(skiff.Installed).Peer + " installed"
	}
	return ""
}
