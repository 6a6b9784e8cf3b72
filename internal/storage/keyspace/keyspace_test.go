package keyspace

import (
	"bytes"
	"slices"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/comparer"
	"github.com/syndtr/goleveldb/leveldb/memdb"
	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// For arbitrary extension names and keys, different keys have different internal keys, no key maps
// to a system key, and a range in one key space contains no key of another.
func FuzzSpaces(f *testing.F) {
	f.Add("mirror", []byte("cursor"), "mirro", []byte("rcursor"), []byte("a"), []byte("z"))
	f.Add("", []byte(""), "\x00", []byte("\x00"), []byte(""), []byte("\xff"))
	f.Add("\xff", []byte("\xff"), "\xff\xff", []byte(""), []byte("\xff"), []byte(""))

	f.Fuzz(func(t *testing.T, nameA string, a []byte, nameB string, b, start, limit []byte) {
		for _, s := range []Space{Users, Extension(nameA)} {
			name := s.Name(a)
			if IsSystem(name) || IsReserved(name) {
				t.Errorf("key %q in %q is %q, want neither a system name nor a reserved one", a, s, name)
			}
			if !s.Has(name) {
				t.Errorf("key %q in %q is %q, want a name in that space", a, s, name)
			} else if got := s.Key(name); !bytes.Equal(got, a) {
				t.Errorf("name %q in %q has the key %q, want %q", name, s, got, a)
			}

			for _, r := range []*util.Range{nil, {}, {Start: start}, {Limit: limit}, {Start: start, Limit: limit}} {
				names := s.Range(r)
				if IsSystem(names.Start) || bytes.Compare(names.Start, names.Limit) > 0 {
					t.Errorf("range %q in %q is %q, want an ordered range that starts at no system key", r, s, names)
				}
				if got, want := has(names, name), has(r, a); got != want {
					t.Errorf("%q has %q: %v, want %v", names, name, got, want)
				}

				other := Extension(nameB)
				if other != s && has(names, other.Name(b)) {
					t.Errorf("%q, which is a range in %q, has key %q in %q", names, s, b, other)
				}
				if s != Users && has(names, Users.Name(b)) {
					t.Errorf("%q, which is a range in %q, has the user's key %q", names, s, b)
				}
			}

			_ = Describe(name)
		}
		_ = Describe(a)
	})
}

// has reports whether a range contains a key, by goleveldb's rules.
func has(r *util.Range, key []byte) bool {
	return r == nil || bytes.Compare(key, r.Start) >= 0 && (r.Limit == nil || bytes.Compare(key, r.Limit) < 0)
}

func TestIteratorShowsKeys(t *testing.T) {
	db := memdb.New(comparer.DefaultComparer, 0)
	space := Extension("mirror")
	for _, s := range []Space{Users, Extension("a"), space, Extension("z")} {
		for _, key := range []string{"", "a", "c"} {
			require.NoError(t, db.Put(s.Name([]byte(key)), []byte(s)))
		}
	}

	it := space.Iterator(db.NewIterator(space.Range(nil)))
	defer it.Release()
	if it.Key() != nil {
		t.Errorf("before the first key: %q, want nil", it.Key())
	}

	var keys []string
	for it.Next() {
		if it.Key() == nil || string(it.Value()) != string(space) {
			t.Errorf("%q is %q, want a key other than nil with the value %q", it.Key(), it.Value(), space)
		}
		keys = append(keys, string(it.Key()))
	}
	if want := []string{"", "a", "c"}; !slices.Equal(keys, want) {
		t.Errorf("got %q, want %q", keys, want)
	}

	if found := it.Seek([]byte("b")); !found || string(it.Key()) != "c" {
		t.Errorf("Seek(b) = %t, on %q, want true, on c", found, it.Key())
	}
	if found := it.Seek([]byte("d")); found || it.Key() != nil {
		t.Errorf("Seek(d) = %t, on %q, want false and a nil key", found, it.Key())
	}
}

func TestDescribe(t *testing.T) {
	for name, want := range map[string]string{
		string(Users.Name([]byte("k"))):               `"k"`,
		string(Users.Name(nil)):                       `""`,
		string(Extension("mirror").Name([]byte("k"))): `"k" of extension "mirror"`,
		"\x02\x05ab": `"\x02\x05ab"`,
		"":           `""`,
	} {
		if got := Describe([]byte(name)); got != want {
			t.Errorf("%q: got %s, want %s", name, got, want)
		}
	}
}
