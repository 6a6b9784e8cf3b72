package mirror_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
	"github.com/skiffdb/skiff/mirror"
	"github.com/skiffdb/skiff/skifftest"
)

// modelKey is what the model knows of a key in the source.
type modelKey struct {
	value  string
	leased bool
	ends   time.Time // by the test's clock; zero if the key has no TTL
}

// expiryModel writes random keys to the source, and knows when each must exist and must be gone.
type expiryModel struct {
	*pair
	rnd     *rand.Rand
	options mirror.Options
	lease   *skiff.DB
	keys    map[string]modelKey
}

const (
	modelKeys  = 12
	longestTTL = 100 * time.Second
	// lateness covers a tenth of the longest time that a key can have left, and the requests.
	lateness = 15 * time.Second
)

// Clients set, keep and remove TTLs while the mirror stops, loses the history and resumes. Both
// clusters have wrong clocks. The copy is promoted in the end.
func TestExpiriesAgainstAModel(t *testing.T) {
	t.Parallel()
	testmode.OnlyFull(t)
	for seed := range uint64(12) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newExpiryModel(t, seed)
				for range 12 {
					m.round()
				}
				m.checkPromotion()
			})
		})
	}
}

func newExpiryModel(t *testing.T, seed uint64) *expiryModel {
	shortHistory := skifftest.WithOptions(func(_ int, o *skiff.Options) {
		o.SnapshotThreshold, o.SnapshotInterval, o.TrailingLogs = 20, time.Second, 15
	})
	p := &pair{t: t, ctx: t.Context(), from: skifftest.New(t, 1, shortHistory), to: skifftest.New(t, 1)}
	p.source, p.target = p.from.Client(), p.to.Client()

	offsets := []time.Duration{0, 20 * time.Second, time.Hour}
	p.from.SetClock(0, offsets[seed%3])
	p.to.SetClock(0, offsets[(seed+seed/3)%3])
	time.Sleep(61 * time.Second) // the leader reads the clocks once a minute

	m := &expiryModel{pair: p, rnd: rand.New(rand.NewPCG(seed, 0)), lease: p.leased(), keys: map[string]modelKey{}}
	m.options.MaxDeleted = 1
	if seed%2 == 1 {
		m.options.MapValue = func(_, value []byte) []byte {
			if string(value) == "0" {
				return nil
			}
			return value
		}
	}
	return m
}

// round writes with or without a running mirror, and then compares both sides.
func (m *expiryModel) round() {
	stop := func() error { return nil }
	if m.rnd.IntN(2) == 0 {
		stop = m.start(m.options)
	}
	for range m.rnd.IntN(40) {
		m.write()
		time.Sleep(time.Duration(m.rnd.IntN(1000)) * time.Millisecond)
	}
	_ = stop() // canceled

	// A key may expire while the mirror runs, so the copy lies between two states of the source.
	before := m.expiriesOf(m.source)
	require.NoError(m.t, m.once(m.options))
	copied, after := m.expiriesOf(m.target), m.expiriesOf(m.source)
	for i := range modelKeys {
		key := fmt.Sprint(i)
		k, written := m.keys[key]
		m.checkKey(m.source, key, written, k.ends, lateness)

		expiry, isCopied := copied[key]
		want, mayExist := before[key]
		_, mustExist := after[key]
		if m.isHidden(k) {
			mayExist, mustExist = false, false
		}
		if isCopied && (!mayExist || expiry != want) || !isCopied && mustExist {
			m.t.Fatalf("key %s: the copy has %v, and the source %v", key, copied, before)
		}
	}
}

func (m *expiryModel) isHidden(k modelKey) bool { return m.options.MapValue != nil && k.value == "0" }

// write changes a random key. There are few values, so that often only the TTL changes.
func (m *expiryModel) write() {
	key, next := fmt.Sprint(m.rnd.IntN(modelKeys)), modelKey{value: fmt.Sprint(m.rnd.IntN(3))}
	db := m.source
	switch way := m.rnd.IntN(10); {
	case way == 0:
		require.NoError(m.t, db.Delete([]byte(key), nil))
		delete(m.keys, key)
		return
	case way == 1:
		db, next.leased = m.lease, true
	case way < 5:
		ttl := time.Second + time.Duration(m.rnd.Int64N(int64(longestTTL)))
		db, next.ends = db.WithTTL(ttl), time.Now().Add(ttl)
	case way < 8:
		db, next.leased, next.ends = db.KeepTTL(), m.keys[key].leased, m.keys[key].ends
	}

	if err := db.Put([]byte(key), []byte(next.value), nil); !errors.Is(err, skiff.ErrTTLUnspecified) {
		require.NoError(m.t, err)
		m.keys[key] = next
	}
}

// checkKey checks that a written key exists until ends, and for at most late longer.
func (m *expiryModel) checkKey(db *skiff.DB, key string, written bool, ends time.Time, late time.Duration) {
	m.t.Helper()
	value, err := db.Get([]byte(key), nil)
	exists := !errors.Is(err, leveldb.ErrNotFound)

	mustExist := written && (ends.IsZero() || time.Until(ends) > 100*time.Millisecond)
	mustBeGone := !written || !ends.IsZero() && time.Since(ends) > late
	if mustExist && !exists || mustBeGone && exists || exists && string(value) != m.keys[key].value {
		m.t.Fatalf("key %s at %v: got %q, %v; the model has %+v, which ends here at %v",
			key, time.Now(), value, err, m.keys[key], ends)
	}
}

// checkPromotion loses the source, promotes the copy, and follows each key until all TTLs have passed.
func (m *expiryModel) checkPromotion() {
	sourceTime, err := m.source.Now(m.ctx)
	require.NoError(m.t, err)
	targetTime, err := m.target.Now(m.ctx)
	require.NoError(m.t, err)
	behind := sourceTime.Sub(targetTime) // a key lasts that much longer in the target
	copied := m.expiriesOf(m.target)
	m.from.Kill(0)

	time.Sleep(time.Duration(m.rnd.IntN(30)) * time.Second)
	m.promote("")

	left := longestTTL + max(behind, 0)
	late := lateness + left/10
	for end := time.Now().Add(left + 2*late); time.Now().Before(end); time.Sleep(left / 40) {
		for key, k := range m.keys {
			ends := k.ends
			if !ends.IsZero() {
				ends = ends.Add(behind)
			}
			_, isCopied := copied[key] // round has checked that
			m.checkKey(m.target, key, isCopied && !k.leased, ends, late)
		}
	}
}
