package txn

import (
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/iterator"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// Revalidation passes if and only if the scanned intervals have the same keys and versions. The
// transaction mixes its own writes with the moves of several iterators.
func TestRevalidationComparesExactly(t *testing.T) {
	for seed := range uint64(30) {
		s, random := newSolo(t), rand.New(rand.NewPCG(seed, 0))
		key := func() string { return keySpace[random.IntN(len(keySpace))] }
		op := func() command.Op { return []command.Op{putOp(key(), "v"), deleteOp(key())}[random.IntN(2)] }

		for range 100 {
			s.apply(t, op(), op(), op())
			tr := s.begin(t)
			var iterators []iterator.Iterator
			for range 3 {
				require.NoError(t, tr.Write(op(), op()))
				iterators = append(iterators, tr.iterator([]*util.Range{nil, {Start: []byte(key()), Limit: []byte(key())}}[random.IntN(2)]))
				for range random.IntN(8) {
					it := iterators[random.IntN(len(iterators))]
					seek := func() bool { return it.Seek([]byte(key())) }
					get := func() bool { _, err := tr.get(key()); return err == nil }
					[]func() bool{it.First, it.Last, it.Next, it.Next, it.Prev, it.Prev, seek, get}[random.IntN(8)]()
				}
			}

			scanned := func() map[string]uint64 {
				versions := map[string]uint64{}
				for _, k := range keySpace {
					if tr.reads.scanned(string(named(k))) {
						_, versions[k], _ = s.store.Get(named(k), nil)
					}
				}
				return versions
			}
			before := scanned()

			for range random.IntN(4) {
				s.apply(t, op())
			}
			if _, err := tr.revalidateRanges(t.Context()); (err == nil) != maps.Equal(before, scanned()) {
				t.Fatalf("seed %d: %v became %v, and revalidation returned %v", seed, before, scanned(), err)
			}
			tr.Close()
		}
		require.NoError(t, s.store.Close())
	}
}
