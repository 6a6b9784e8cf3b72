package mirror_test

import (
	"context"
	"errors"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/mirror"
)

// Delete goes to the source, and Has sees it at once, for mirrored keys and for others.
func TestNearDeleteAndHas(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "a/1", "1", "b/1", "not mirrored")
		stop := p.start(mirror.Options{Prefix: []byte("a/"), Into: []byte("copy/")})
		defer stop() //nolint:errcheck // it was canceled
		p.wantSame("copy/")
		db := mirror.DB(p.target, p.source, []byte("copy/"))

		for _, key := range [][]byte{[]byte("a/1"), []byte("b/1")} {
			if has, err := db.Has(key, nil); !has || err != nil {
				t.Errorf("Has(%s) = %v, %v, want true", key, has, err)
			}
			require.NoError(t, db.Delete(key, nil))
			if has, err := db.Has(key, nil); has || err != nil {
				t.Errorf("after Delete, Has(%s) = %v, %v, want false", key, has, err)
			}
		}

		if left := pairsOf(t, p.source.NewIterator(nil, nil)); len(left) > 0 {
			t.Errorf("the source still has %q, want none", left)
		}
	})
}

// A handle with a context reads the writes of its parent, and fails once the context is canceled.
func TestNearWithContext(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "k", "old")
		require.NoError(t, p.once(mirror.Options{Into: []byte("copy/")})) // so the copy stays behind
		ctx, cancel := context.WithCancel(p.ctx)
		parent, key := mirror.DB(p.target, p.source, []byte("copy/")), []byte("k")
		db := parent.WithContext(ctx)

		require.NoError(t, parent.Put(key, []byte("new"), nil))
		if got, err := db.Get(key, nil); string(got) != "new" || err != nil {
			t.Errorf("Get = %q, %v, want 'new'", got, err)
		}

		cancel()
		_, hasErr := db.Has(key, nil)
		for call, err := range map[string]error{"Has": hasErr, "Delete": db.Delete(key, nil)} {
			if !errors.Is(err, context.Canceled) {
				t.Errorf("%s after cancel: got %v, want context.Canceled", call, err)
			}
		}
		if got, err := parent.Get(key, nil); string(got) != "new" || err != nil {
			t.Errorf("the parent's Get = %q, %v, want 'new'", got, err)
		}
	})
}

// An iterator over the copy seeks by the keys of the source.
func TestNearSeek(t *testing.T) {
	run(t, 1, func(p *pair) {
		p.put(p.source, "b/1", "", "b/3", "")
		require.NoError(t, p.once(mirror.Options{Prefix: []byte("b/"), Into: []byte("copy/")}))
		p.put(p.source, "b/2", "") // only a read at the source would find it

		into, keys := []byte("copy/"), util.BytesPrefix([]byte("b/"))
		db := mirror.DB(p.target, p.source, into)
		clear(into) // the caller may reuse its arguments
		it := db.NewIterator(keys, nil)
		clear(keys.Start)
		defer it.Release()

		for seek, want := range map[string]string{"a": "b/1", "b/1": "b/1", "b/2": "b/3", "b/4": "", "c": ""} {
			if found := it.Seek([]byte(seek)); found != (want != "") || string(it.Key()) != want {
				t.Errorf("Seek(%s) = %v at %q, want %q", seek, found, it.Key(), want)
			}
		}
	})
}
