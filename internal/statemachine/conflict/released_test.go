package conflict

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Nodes of different versions apply one log, so they must give the same answers, and store the same
// bytes. Only the current record is reloaded, which must make no difference either.
func TestRecordEqualsTheReleasedOne(t *testing.T) {
	testmode.OnlyFull(t)
	halfOfMaxBytes := strings.Repeat("k", MaxBytes/2)
	rapid.Check(t, func(t *rapid.T) {
		p := newRecordPair(t)
		defer p.store.Close()
		defer p.releasedStore.Close()
		shortKey := rapid.StringOfN(rapid.RuneFrom([]rune("abc")), 0, 3, -1)
		index := uint64(1)
		t.Repeat(map[string]func(*rapid.T){
			"write": func(t *rapid.T) {
				for _, key := range rapid.SliceOfN(shortKey, 1, 6).Draw(t, "keys") {
					if key == "ccc" {
						key += halfOfMaxBytes
					}
					p.current.Write([]byte(key), index)
					p.released.Write([]byte(key), index)
				}
			},
			"query": func(t *rapid.T) {
				start, limit := []byte(shortKey.Draw(t, "start")), []byte(shortKey.Draw(t, "limit"))
				version := index - min(index, rapid.Uint64Range(0, 8).Draw(t, "age"))
				if got, want := p.current.Since(version, start, limit, index), p.released.Since(version, start, limit, index); got != want {
					t.Fatalf("the answer is %d, want %d", got, want)
				}
			},
			"next entry": func(*rapid.T) { index++ },
			"save": func(t *rapid.T) {
				p.saveAndCompare(t)
				if rapid.Bool().Draw(t, "restart") {
					p.load(t)
				}
				index += rapid.SampledFrom([]uint64{1, 1, 1, 1, 2, MaxIdleEntries, MaxIdleEntries + 1}).Draw(t, "step")
			},
		})
		p.saveAndCompare(t)
	})
}

// recordPair is a current and a released record, each with its store.
type recordPair struct {
	current              *Record
	released             *releasedRecord
	store, releasedStore *storage.Store
}

func newRecordPair(t *rapid.T) *recordPair {
	p := &recordPair{released: &releasedRecord{maxKeys: rapid.IntRange(1, 30).Draw(t, "maxKeys")}}
	var err error
	p.store, err = storage.OpenMemory(nil)
	require.NoError(t, err)
	p.releasedStore, err = storage.OpenMemory(nil)
	require.NoError(t, err)
	p.load(t)
	return p
}

func (p *recordPair) load(t *rapid.T) {
	var err error
	p.current, err = Load(p.store)
	require.NoError(t, err)
	p.current.maxKeys = p.released.maxKeys
	p.current.maxScanned = rapid.IntRange(0, 10).Draw(t, "maxScanned")
}

func (p *recordPair) saveAndCompare(t *rapid.T) {
	got, want := saved(t, p.store, p.current.Save), saved(t, p.releasedStore, p.released.Save)
	if !slices.Equal(got, want) {
		t.Fatalf("stored %.100q, want %.100q", got, want)
	}
}

// saved saves a record, and returns all that the store then has of it.
func saved(t *rapid.T, store *storage.Store, save func(*storage.Batch)) []string {
	var b storage.Batch
	save(&b)
	require.NoError(t, store.Write(&b))
	head, err := store.RecentHead()
	require.NoError(t, err)
	stored := []string{string(head)}
	require.NoError(t, store.RecentEntries(0, func(index uint64, data []byte) error {
		stored = append(stored, fmt.Sprint(index), string(data))
		return nil
	}))
	return stored
}

// The rest of this file is the record of version 0.15.0, without its comments. Do not change it.

type releasedRecord struct {
	maxKeys int
	header
	older, newer releasedGeneration
	savedHeader  header
	savedUpTo    uint64
	dropped      []uint64
}

type releasedGeneration struct {
	entries     []entry
	keys, bytes int
	latest      *node
}

func (r *releasedRecord) Save(b *storage.Batch) {
	if r.header != r.savedHeader {
		b.SetRecentHead(r.encode())
		r.savedHeader = r.header
	}
	for _, index := range r.dropped {
		b.DeleteRecentEntry(index)
	}
	r.dropped = nil
	savedBefore := r.savedUpTo
	for _, g := range []*releasedGeneration{&r.older, &r.newer} {
		firstUnsaved := len(g.entries)
		for firstUnsaved > 0 && g.entries[firstUnsaved-1].index > savedBefore {
			firstUnsaved--
		}
		for _, e := range g.entries[firstUnsaved:] {
			b.SetRecentEntry(e.index, encodeKeys(e.keys))
			r.savedUpTo = e.index
		}
	}
}

func (r *releasedRecord) Write(key []byte, index uint64) {
	if r.lastQuery == 0 {
		return
	}
	if index-r.lastQuery > MaxIdleEntries {
		r.restart(0)
		r.lastQuery = 0
		return
	}
	if index <= r.horizon {
		return
	}

	g := &r.newer
	full := g.keys >= r.maxKeys || g.bytes >= MaxBytes
	if last := len(g.entries) - 1; full && g.entries[last].index != index {
		r.drop(&r.older)
		r.horizon = r.olderEnd
		r.olderEnd = g.entries[last].index
		r.older = r.newer
		r.newer = releasedGeneration{}
	}

	if e := g.add(string(key), index); len(e.keys) > r.maxKeys || e.bytes > MaxBytes {
		r.restart(index)
	}
}

func (r *releasedRecord) restart(index uint64) {
	r.drop(&r.older)
	r.drop(&r.newer)
	r.horizon, r.olderEnd = index, index
}

func (r *releasedRecord) drop(g *releasedGeneration) {
	for _, e := range g.entries {
		if e.index <= r.savedUpTo {
			r.dropped = append(r.dropped, e.index)
		}
	}
	*g = releasedGeneration{}
}

func (g *releasedGeneration) add(key string, index uint64) *entry {
	last := len(g.entries) - 1
	if last < 0 || g.entries[last].index != index {
		g.entries = append(g.entries, entry{index: index})
		last++
	}
	e := &g.entries[last]
	if oldVersion := releasedPut(&g.latest, key, index); oldVersion != index {
		e.keys = append(e.keys, key)
		e.bytes += len(key)
		g.keys++
		g.bytes += len(key)
	}
	return e
}

func (r *releasedRecord) Since(version uint64, start, limit []byte, index uint64) Answer {
	if r.lastQuery == 0 {
		r.restart(index)
	}
	r.lastQuery = index
	if version < r.horizon {
		return TooOld
	}
	lo, hi := string(start), string(limit)
	lastWritten := max(r.newer.latest.newestIn(&lo, &hi), r.older.latest.newestIn(&lo, &hi))
	if lastWritten > version {
		return Changed
	}
	return Unchanged
}

func releasedPut(root **node, key string, version uint64) (oldVersion uint64) {
	n := *root
	if n == nil {
		*root = &node{key: key, version: version, newest: version, priority: rand.Uint32()}
		return 0
	}
	switch c := strings.Compare(key, n.key); {
	case c < 0:
		oldVersion = releasedPut(&n.left, key, version)
		if child := n.left; child.priority > n.priority {
			n.left, child.right = child.right, n
			*root = child
		}
	case c > 0:
		oldVersion = releasedPut(&n.right, key, version)
		if child := n.right; child.priority > n.priority {
			n.right, child.left = child.left, n
			*root = child
		}
	default:
		oldVersion = n.version
		n.version = version
	}
	n.update()
	(*root).update()
	return oldVersion
}
