package node

import (
	"testing"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

func TestUsedDirMatches(t *testing.T) {
	identity := func(cluster string, start uint64, nonce string) datadir.Identity {
		return datadir.Identity{ClusterID: cluster, Start: start, StartNonce: nonce}
	}
	for _, test := range []struct {
		name        string
		found       datadir.Identity
		laterStarts uint64
		want        bool
	}{
		{"unchanged", identity("c", 5, "own"), 0, true},
		{"a failed start has recorded nothing", identity("c", 5, "own"), 1, true},
		{"a failed start has recorded itself", identity("c", 6, "next"), 1, true},
		{"an older copy", identity("c", 4, "old"), 1, false},
		{"a copy that was started as often", identity("c", 5, "other"), 1, false},
		{"a copy that was started more often", identity("c", 6, "other"), 0, false},
		{"recovered meanwhile", identity("d", 5, "own"), 0, false},
	} {
		used := usedDir{identity: identity("c", 5, "own"), laterStarts: test.laterStarts}
		if got := used.matches(test.found); got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}
