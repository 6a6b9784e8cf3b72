package link

import (
	"testing"
	"testing/synctest"

	"github.com/skiffdb/skiff"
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

func TestMergeWithExpiry(t *testing.T) {
	type v = versionVector
	expired := func(in string, writes v) state {
		s := stateAt(10, "", writes)
		s.Expired, s.Origin = true, in
		return s
	}
	released := func(in string, writes v) state {
		s := expired(in, writes)
		s.Released = true
		return s
	}
	expiring := func(writes v) state { // by the first write of A
		s := stateAt(20, "x", writes)
		s.lifetime = lifetime{Expiry: skiff.ExpiryLeased, Origin: "A", Since: 1}
		return s
	}
	original := expiring(v{"A": 1, "rolled-back A": 1})
	original.original = true
	permanent := func(writes, madePermanent v) state {
		s := stateAt(20, "x", writes)
		s.MadePermanent = madePermanent
		return s
	}

	const value, tombstone, marked = "the value", "a tombstone", "a released tombstone"
	for _, c := range []struct {
		name          string
		expiry, other state
		want          string
	}{
		{"a put without a TTL", expired("A", v{"A": 2}), permanent(v{"A": 1, "C": 1}, nil), value},
		{"KeepTTL", expired("A", v{"A": 2}), expiring(v{"A": 1, "C": 1}), tombstone},
		{"KeepTTL, and a takeover", expired("B", v{"A": 1, "B": 2}), expiring(v{"A": 1, "C": 1}), tombstone},
		{"the origin repeats its expiry", expired("B", v{"A": 1, "B": 2}), expiring(v{"A": 2}), value},
		{"an unrelated expiry", expired("B", v{"B": 2}), expiring(v{"A": 1}), value},
		{"permanent before the TTL", expired("A", v{"A": 4}), permanent(v{"A": 2, "C": 1}, v{"A": 2}), tombstone},
		{"permanent beside the TTL", expired("A", v{"A": 2}), permanent(v{"A": 1, "B": 1, "C": 1}, v{"A": 1, "B": 1}), value},
		{"a copy, and KeepTTL", released("B", v{"A": 1, "B": 1}), expiring(v{"A": 1, "C": 1}), value},
		{"a renewed copy, and KeepTTL", released("B", v{"A": 2, "B": 1}), expiring(v{"A": 1, "C": 1}), marked},
		{"a copy with a lost write", released("B", v{"A": 2, "B": 1}), original, value},
		{"the origin's copy of a takeover", released("A", v{"A": 2, "B": 1}), original, marked},
		{"a copy, and an unrelated expiry", released("B", v{"A": 1, "B": 1}), expired("C", v{"C": 2}), marked},
		{"a copy, and its original", released("B", v{"A": 1, "B": 1}), expired("A", v{"A": 2}), tombstone},
		{"a copy, and a takeover", released("B", v{"A": 1, "B": 1}), expired("C", v{"A": 1, "C": 2}), tombstone},
	} {
		for _, inputs := range [][2]state{{c.expiry, c.other}, {c.other, c.expiry}} {
			merged, err := merge(inputs[0], inputs[1], nil /* resolve */)
			require.NoError(t, err)

			got := value
			switch {
			case merged.Expired && merged.Released:
				got = marked
			case merged.Deleted:
				got = tombstone
			}
			if got != c.want {
				t.Errorf("%s: got %s, want %s", c.name, got, c.want)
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
