package link

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/skifftest"
)

func (r *record) encode() ([]byte, error) { return json.Marshal(r) }

func decodeRecord(stored []byte) (r record, err error) {
	err = json.Unmarshal(stored, &r)
	return r, err
}

// A partner's status stores its error as text, which setPartner of any version searches. The text
// of ErrStranger is therefore a stored format, and must not change.
func TestStoredStrangerText(t *testing.T) {
	const released = "another cluster answers there; to link it, add the partner again"
	if got := ErrStranger.Error(); got != released {
		t.Errorf("ErrStranger: got %q, want %q", got, released)
	}
}

// Later releases read the records of earlier ones. Add cases, and never change one.
func TestStoredRecords(t *testing.T) {
	for stored, want := range map[string]record{
		`{"Writes":{"A":3,"B":12},"Time":1797740408011667,"Sum":"AQI="}`: {
			Writes: versionVector{"A": 3, "B": 12},
			Time:   1797740408011667,
			Sum:    []byte{1, 2},
		},
		`{"Writes":{"A":3},"Time":5,"Deleted":true,"Version":3}`: {
			Writes:  versionVector{"A": 3},
			Time:    5,
			Deleted: true,
			Version: 3,
		},
		`{"Writes":{"A":3},"Sum":"AQI=","Expiry":7,"Origin":"A","Since":2,"Released":true}`: {
			Writes:   versionVector{"A": 3},
			Sum:      []byte{1, 2},
			lifetime: lifetime{Expiry: 7, Origin: "A", Since: 2},
			Released: true,
		},
		`{"Writes":{"A":3},"Deleted":true,"Origin":"A","Expired":true}`: {
			Writes:   versionVector{"A": 3},
			Deleted:  true,
			lifetime: lifetime{Origin: "A"},
			Expired:  true,
		},
	} {
		got, err := decodeRecord([]byte(stored))
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s decodes incorrectly: got %+v, %v, want %+v", stored, got, err, want)
		}
		if encoded, err := want.encode(); err != nil || string(encoded) != stored {
			t.Errorf("%s is stored as %s, %v, want no change", stored, encoded, err)
		}
	}
}

// Releases without refusals read and write progress without Ahead and By.
func TestStoredProgress(t *testing.T) {
	old := `{"Cursor":"c:7","Version":7,"Current":"2026-01-02T03:04:05Z","Linked":true}`
	ahead := strings.TrimSuffix(old, "}") + `,"Ahead":{"Cursor":"c:9","Version":9,"Current":"2026-01-02T03:04:06Z"},"By":"A"}`
	for _, stored := range []string{old, ahead} {
		var p progress
		if err := json.Unmarshal([]byte(stored), &p); err != nil || p.Version != 7 || !p.Linked {
			t.Errorf("%s: got %+v, %v, want version 7, linked", stored, p, err)
		}
		if encoded, err := json.Marshal(&p); err != nil || string(encoded) != stored {
			t.Errorf("%s is stored as %s, %v, want no change", stored, encoded, err)
		}
	}
}

// A link refuses a cluster whose metadata has a newer format.
func TestNewerFormat(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		a, b := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		require.NoError(t, a.Extension(extension).Put([]byte(identityKey), []byte("2/A"), nil))
		if err := Sync(t.Context(), b, a, Options{}); !errors.Is(err, ErrFormat) {
			t.Errorf("got %v, want ErrFormat", err)
		}
	})
}

func FuzzRecord(f *testing.F) {
	f.Add([]byte(`{"Writes":{"A":3},"Time":5,"Deleted":true}`))
	f.Fuzz(func(t *testing.T, stored []byte) {
		r, err := decodeRecord(stored)
		if err != nil {
			return
		}

		encoded, err := r.encode()
		require.NoError(t, err)
		if again, err := decodeRecord(encoded); err != nil || compareRecords(&r, &again) != identical {
			t.Errorf("the round trip changed %s to %s: %v", stored, encoded, err)
		}
	})
}

func FuzzPairs(f *testing.F) {
	f.Add([]byte("\x01a\x011\x01b\x00"))
	f.Fuzz(func(t *testing.T, value []byte) {
		b := new(leveldb.Batch)
		if forEachPair(value, b.Put) != nil {
			return
		}

		db, err := leveldb.Open(storage.NewMemStorage(), nil)
		require.NoError(t, err)
		defer db.Close()
		require.NoError(t, db.Write(b, nil))

		if again, err := encodePairs(db.NewIterator(nil, nil)); err != nil || !bytes.Equal(again, value) {
			t.Errorf("the round trip changed %q to %q: %v", value, again, err)
		}
	})
}

func FuzzValues(f *testing.F) {
	f.Add([]byte(counterMarker+`{"Added":{"A":1}}`), []byte(counterMarker+`{"Taken":{"A":1}}`))
	f.Add([]byte(setMarker+`{"a":{"Time":1}}`), []byte(setMarker+`{"a":{"Time":2,"Removed":true}}`))
	f.Add([]byte(siblingsMarker+"\x01a"), []byte(`x`))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		c := Conflict{A: Version{Value: a}, B: Version{Value: b}}
		swapped := Conflict{A: c.B, B: c.A}
		for name, resolve := range Resolvers {
			x, err := resolve(t.Context(), c)
			y, err2 := resolve(t.Context(), swapped)
			if (err == nil) != (err2 == nil) || !bytes.Equal(x.Value, y.Value) {
				t.Errorf("%s is not commutative: got %q, %v and %q, %v", name, x.Value, err, y.Value, err2)
			}
		}
	})
}

// The clock of b is two hours ahead. That does not affect a conflict between a and c.
func TestSkewedClockOfThirdCluster(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		a, b, c := skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client()
		l, err := openLink(ctx, a, b, Options{})
		require.NoError(t, err)

		err = errors.Join(a.Put([]byte("k"), []byte("earlier"), nil))
		time.Sleep(10 * time.Minute)
		err = errors.Join(err, c.Put([]byte("k"), []byte("later"), nil), l.checkRestore(ctx))
		l.remote.clockOffset.Store(int64(2 * time.Hour))
		err = errors.Join(err, l.sync(ctx), Sync(ctx, a, c, Options{Accept: true}))

		if v, getErr := a.Get([]byte("k"), nil); string(v) != "later" {
			t.Errorf("got %q, %v, want 'later'", v, errors.Join(err, getErr))
		}
	})
}

// A link measures a skewed clock again even without writes, so it notices a correction.
func TestSkewedClockIsMeasuredAgain(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		l, err := openLink(ctx, skifftest.New(t, 1).Client(), skifftest.New(t, 1).Client(), Options{})
		require.NoError(t, err)

		ended := make(chan error)
		go func() { ended <- l.run(ctx) }()
		time.Sleep(time.Minute) // until the link is idle

		l.remote.clockOffset.Store(int64(2 * time.Hour))
		time.Sleep(2 * restoreCheckInterval)
		if l.remote.clockIsSkewed() {
			t.Errorf("the clock is still ahead by %v", time.Duration(l.remote.clockOffset.Load()))
		}

		cancel()
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want context.Canceled", err)
		}
	})
}
