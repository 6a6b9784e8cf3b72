package link

import (
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
)

// stateAt returns a state with a timestamp. An empty value is a deletion.
func stateAt(time int64, value string, writes versionVector) state {
	s := state{Writes: writes, Time: time, Deleted: value == ""}
	if value != "" {
		s.value, s.Sum = []byte(value), hashOf([]byte(value))
	}
	return s
}

func TestMerge(t *testing.T) {
	type v = versionVector
	absent := func(knowledge v) storedState {
		return storedState{siteID: "B", snapshotVersion: 50, mergedWrites: knowledge.with("B", 50)}
	}
	stored := func(s state) storedState { return storedState{siteID: "B", state: s} }
	x := stateAt(20, "x", v{"A": 7})

	for name, c := range map[string]struct {
		target storedState
		want   state
		lost   int
	}{
		"older target":                          {stored(stateAt(10, "y", v{"A": 5})), x, 0},
		"newer target":                          {stored(stateAt(30, "y", v{"A": 7, "B": 2})), stateAt(30, "y", v{"A": 7, "B": 2}), 0},
		"later value with a reused version":     {stored(stateAt(30, "y", v{"A": 5})), stateAt(30, "y", v{"A": 7}), 1},
		"later tombstone that is superseded":    {stored(stateAt(30, "", v{"A": 5})), x, 0},
		"concurrent later value":                {stored(stateAt(30, "y", v{"B": 2})), stateAt(30, "y", v{"A": 7, "B": 2}), 1},
		"concurrent earlier deletion":           {stored(stateAt(10, "", v{"B": 2})), stateAt(20, "x", v{"A": 7, "B": 2}), 1},
		"concurrent equal value":                {stored(stateAt(30, "x", v{"B": 2})), stateAt(30, "x", v{"A": 7, "B": 2}), 0},
		"later resolution with the same vector": {stored(stateAt(30, "y", v{"A": 7})), stateAt(30, "y", v{"A": 7}), 0},
		"absent, and never received":            {absent(v{"A": 6}), x, 0},
		"absent, but received":                  {absent(v{"A": 7}), stateAt(21, "", v{"A": 7, "B": 50}), 1},
	} {
		source := storedState{siteID: "A", state: x}
		a, b := source.mergeInput(&c.target), c.target.mergeInput(&source)
		for _, inputs := range [][2]state{{a, b}, {b, a}} {
			got, err := merge(inputs[0], inputs[1], func(a, b Version) (Version, error) {
				return Latest(t.Context(), Conflict{A: a, B: b})
			})
			if err != nil {
				t.Errorf("%s: %v", name, err)
				continue
			}

			if compareRecords(&got.record, &c.want.record) != identical {
				t.Errorf("%s: the record is %+v, want %+v", name, got.record, c.want.record)
			}
			if string(got.value) != string(c.want.value) {
				t.Errorf("%s: the value is %q, want %q", name, got.value, c.want.value)
			}
			if len(got.lost) != c.lost {
				t.Errorf("%s: %d versions lost the conflict, want %d", name, len(got.lost), c.lost)
			}
		}
	}
}

// A key is created after a snapshot, and another link delivers it before the exchange reads the
// target. The snapshot lacks the key, but that is no deletion.
func TestSnapshotHasNotSeenLaterWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := openCluster(t.Context(), skifftest.New(t, 1).Client())
		require.NoError(t, err)
		snapshot, err := s.db.GetSnapshot()
		require.NoError(t, err)
		defer snapshot.Release()

		version, err := s.db.PutIfAbsent(t.Context(), []byte("k"), []byte("v"))
		require.NoError(t, err)

		source, err := s.readKeyOrGroup(t.Context(), snapshot, keyOrGroup{name: "k"}, nil)
		require.NoError(t, err)
		target := storedState{state: stateAt(1, "v", versionVector{s.id: version})}
		if got := source.mergeInput(&target); got.Deleted || len(got.Writes) != 0 {
			t.Errorf("the source counts as %+v, want no deletion and no writes", got)
		}
	})
}
