package table_test

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"math/big"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type (
	userID int32
	name   string
	day    time.Time
	digest [4]byte
	uuid   [2]byte
	label  string
	seat   table.Pair[string, uint8]
)

func (u uuid) MarshalText() ([]byte, error) { return fmt.Appendf(nil, "%02X-%02X", u[0], u[1]), nil }

func (u *uuid) UnmarshalText(b []byte) error {
	_, err := fmt.Sscanf(string(b), "%02X-%02X", &u[0], &u[1])
	return err
}

func (label) MarshalText() ([]byte, error) { return []byte("not the key"), nil }

func pair[A, B any](first A, second B) table.Pair[A, B] {
	return table.Pair[A, B]{First: first, Second: second}
}

var someTime = time.Date(2026, 1, 2, 15, 4, 5, 60, time.UTC)

// roundTrip returns the encoding of a value, and checks that it decodes to the value.
func roundTrip[T any](t *testing.T, name string, c table.Codec[T], v T) golden.Encoding {
	t.Helper()
	b, err := c.Encode(v)
	require.NoError(t, err)
	decoded, err := c.Decode(b)
	require.NoError(t, err)
	equal(t, name, decoded, v)
	return golden.Encoding{Name: name, Bytes: b}
}

func ordered[K any](t *testing.T, name string, key K) golden.Encoding {
	t.Helper()
	return roundTrip(t, name, table.Ordered[K]{}, key)
}

func TestGoldenKeys(t *testing.T) {
	golden.Compare(t, "testdata/keys.golden", []golden.Encoding{
		ordered(t, "string", "Ada/é\x00\xff"),
		ordered(t, "named string", name("Ada")),
		ordered(t, "zero", 0),
		ordered(t, "uint8 7", uint8(7)),
		ordered(t, "int64 7", int64(7)),
		ordered(t, "int8 -7", int8(-7)),
		ordered(t, "named int32 -1", userID(-1)),
		ordered(t, "min int64", int64(math.MinInt64)),
		ordered(t, "max int64", int64(math.MaxInt64)),
		ordered(t, "max uint64", uint64(math.MaxUint64)),
		ordered(t, "time", someTime),
		ordered(t, "zero time", time.Time{}),
		ordered(t, "named time", day(someTime)),
		ordered(t, "integer with MarshalText", slog.LevelWarn),
		ordered(t, "string with MarshalText", label("Ada")),
		ordered(t, "byte slice", []byte{0, 0xab, 255}),
		ordered(t, "empty byte slice", []byte{}),
		ordered(t, "byte array", digest{0, 1, 0xab, 255}),
		ordered(t, "byte array with MarshalText", uuid{1, 0xab}),
		ordered(t, "struct with MarshalText", netip.MustParseAddr("10.0.0.1")),
		ordered(t, "pointer receiver", *big.NewInt(70)),
		ordered(t, "pair", pair("Ada", 7)),
		ordered(t, "named pair", seat{"Ada", 7}),
		ordered(t, "pair with escapes", pair("\x00 !\"#$%&/é\xff", " #%")),
		ordered(t, "empty pair", pair("", "")),
		ordered(t, "pair of time and text", pair(someTime, uuid{1, 2})),
		ordered(t, "pair in second", pair("a b", pair("c d", "e f"))),
		ordered(t, "pair in first", pair(pair("a b", "c d"), "e f")),
	})
}

// The examples of the docs.
func TestKeysArePlainText(t *testing.T) {
	equal(t, "7", string(ordered(t, "", 7).Bytes), "00000000000000000007")
	equal(t, "-7", string(ordered(t, "", -7).Bytes), "-9999999999999999993")
	equal(t, "bytes", string(ordered(t, "", []byte{0xca, 0xfe}).Bytes), "cafe")
	equal(t, "pair", string(ordered(t, "", pair("Ada", 7)).Bytes), "Ada#00000000000000000007")
	equal(t, "escapes", string(ordered(t, "", pair("Ada L", "a b")).Bytes), "Ada%20L#a b")

	b, err := table.Ordered[time.Time]{}.Encode(time.Date(2026, 1, 2, 16, 4, 5, 0, time.FixedZone("", 3600)))
	require.NoError(t, err)
	equal(t, "time", string(b), "2026-01-02T15:04:05.000000000Z")
}

func TestKeysSortAsTheirValues(t *testing.T) {
	rnd := rand.New(rand.NewPCG(7, 8))
	bits := func() uint64 { // of any magnitude, often next to a limit
		n := rnd.Uint64() >> rnd.IntN(65)
		return []uint64{n, ^n, 1<<63 + n, 1<<63 - n}[rnd.IntN(4)]
	}

	checkOrder(t, cmp.Compare, bits)
	checkOrder(t, cmp.Compare, func() int64 { return int64(bits()) })
	checkOrder(t, cmp.Compare, func() int8 { return int8(bits()) })
	checkOrder(t, cmp.Compare, func() uint16 { return uint16(bits()) })
	checkOrder(t, cmp.Compare, func() userID { return userID(bits()) })
	checkOrder(t, cmp.Compare, func() name { return name(big.NewInt(int64(bits())).Bytes()) })

	first, last := time.Date(0, 1, 1, 0, 0, 0, 0, time.UTC).Unix(), time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC).Unix()
	checkOrder(t, time.Time.Compare, func() time.Time {
		zone := time.FixedZone("", rnd.IntN(86400)-43200)
		return time.Unix(first+int64(bits()%uint64(last-first)), int64(bits()%1e9)).In(zone)
	})
}

func TestCompositeKeysSortAsTheirValues(t *testing.T) {
	rnd := rand.New(rand.NewPCG(9, 10))
	text := func() string { // short, and of the bytes around the separator, so that prefixes are common
		const alphabet = "\x00 \"#$%&-/023A\xff"
		b := make([]byte, rnd.IntN(4))
		for i := range b {
			b[i] = alphabet[rnd.IntN(len(alphabet))]
		}
		return string(b)
	}
	number := func() int { return rnd.IntN(5) - 2 }

	checkOrder(t, bytes.Compare, func() []byte { return []byte(text()) })
	checkOrder(t, func(a, b digest) int { return bytes.Compare(a[:], b[:]) }, func() digest {
		return digest([]byte(text() + "\x00\x00\x00\x00"))
	})
	checkOrder(t, func(a, b netip.Addr) int { return cmp.Compare(a.String(), b.String()) }, func() netip.Addr {
		return netip.AddrFrom4([4]byte{byte(rnd.Uint32()), 0, 0, byte(rnd.Uint32())})
	})

	texts := byParts(strings.Compare, strings.Compare)
	checkOrder(t, texts, func() table.Pair[string, string] { return pair(text(), text()) })
	checkOrder(t, byParts(cmp.Compare[int], strings.Compare), func() table.Pair[int, string] {
		return pair(number(), text())
	})
	checkOrder(t, byParts(bytes.Compare, cmp.Compare[int]), func() table.Pair[[]byte, int] {
		return pair([]byte(text()), number())
	})
	checkOrder(t, byParts(texts, strings.Compare), func() table.Pair[table.Pair[string, string], string] {
		return pair(pair(text(), text()), text())
	})
	checkOrder(t, byParts(strings.Compare, texts), func() table.Pair[string, table.Pair[string, string]] {
		return pair(text(), pair(text(), text()))
	})
}

func byParts[A, B any](first func(A, A) int, second func(B, B) int) func(a, b table.Pair[A, B]) int {
	return func(a, b table.Pair[A, B]) int { return cmp.Or(first(a.First, b.First), second(a.Second, b.Second)) }
}

func TestPairRange(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, index := t.Context(), table.New[table.Pair[string, int], struct{}](c.DB(0), "index/")
		owners := []string{"", "Ada", "Ada ", "Ada#", "Ada%23", "Ada-x", "Ada/", "Adam"}
		var all []table.Pair[string, int]
		for _, owner := range owners {
			all = append(all, pair(owner, -1), pair(owner, 7))
		}
		for _, key := range all {
			require.NoError(t, index.Put(ctx, key, struct{}{}))
		}

		equal(t, "all", keysOf(t, index.Scan(ctx, table.Range[table.Pair[string, int]]{})), all)
		for i, owner := range owners {
			equal(t, owner, keysOf(t, index.Scan(ctx, table.PairRange[string, int](owner))), all[2*i:2*i+2])
		}

		byTime := table.New[table.Pair[time.Time, int], int](c.DB(0), "time/")
		_, err := byTime.DeleteRange(ctx, table.PairRange[time.Time, int](someTime.AddDate(9000, 0, 0)))
		wantError(t, err, skiff.ErrRejected)
	})
}

type (
	writeOnlyID [2]byte
	caselessID  struct{ text string }
)

func (writeOnlyID) MarshalText() ([]byte, error)  { return []byte("id"), nil }
func (c caselessID) MarshalText() ([]byte, error) { return []byte(c.text), nil }

func (c *caselessID) UnmarshalText(b []byte) error {
	c.text = strings.ToLower(string(b))
	return nil
}

func keyError[K any](key K) error { return errorOf(table.Ordered[K]{}.Encode(key)) }

func TestKeysThatCouldNotBeReadBack(t *testing.T) {
	type versioned struct {
		netip.Addr
		version int
	}

	for want, err := range map[string]error{
		"no UnmarshalText":         keyError(writeOnlyID{}),
		`decodes it to "ada"`:      keyError(caselessID{"Ada"}),
		"keys would collide":       keyError(versioned{netip.IPv6Loopback(), 1}),
		"could not be read back":   keyError(struct{ *big.Int }{big.NewInt(7)}),
		"float64 is not a string":  keyError(pair("Ada", 0.5)),
		"*big.Int is not a string": keyError(big.NewInt(7)),
	} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func checkOrder[K any](t *testing.T, compare func(a, b K) int, random func() K) {
	t.Helper()
	var c table.Ordered[K]
	for range 2000 {
		a, b := random(), random()
		x, errA := c.Encode(a)
		y, errB := c.Encode(b)
		decoded, err := c.Decode(x)
		require.NoError(t, cmp.Or(errA, errB, err))
		if bytes.Compare(x, y) != compare(a, b) || compare(decoded, a) != 0 {
			t.Fatalf("%v is %q and decodes to %v; %v is %q", a, x, decoded, b, y)
		}
	}
}

func TestInvalidKeys(t *testing.T) {
	wantInvalid(t, table.Ordered[int8]{}, "", "7", "00000000000000000128", "-9999999999999999871",
		"-0000000000000000000", "+0000000000000000007", "000000000000000000007")
	wantInvalid(t, table.Ordered[int64]{}, "09223372036854775808", "-0776627963145224191", "-10000000000000000000")
	wantInvalid(t, table.Ordered[uint64]{}, "18446744073709551616", "-9999999999999999999")
	wantInvalid(t, table.Ordered[time.Time]{}, "", "2026-01-02T15:04:05Z",
		"2026-02-30T15:04:05.000000000Z", "2026-01-02T15:04:05,000000000Z")
	wantInvalid(t, table.Ordered[any]{}, "k")
	wantInvalid(t, table.Ordered[[]byte]{}, "a", "AB", "zz")
	wantInvalid(t, table.Ordered[digest]{}, "", "000102", "0001020304")
	wantInvalid(t, table.Ordered[uuid]{}, "", "01-ab", "01-AB-")
	wantInvalid(t, table.Ordered[table.Pair[string, string]]{}, "", "a", "a b#c", "%41#", "%0a#", "%#", "%2#", "%zz#")

	for _, year := range []int{-1, 10000} {
		if b, err := (table.Ordered[time.Time]{}).Encode(time.Date(year, 6, 1, 0, 0, 0, 0, time.UTC)); err == nil {
			t.Errorf("year %d encodes as %q, want an error", year, b)
		}
	}
}

func wantInvalid[T any](t *testing.T, c table.Codec[T], inputs ...string) {
	t.Helper()
	for _, input := range inputs {
		if v, err := c.Decode([]byte(input)); err == nil {
			t.Errorf("%T decodes %.40q to %v, want an error", c, input, v)
		}
	}
}

// wantCanonical checks that any input that decodes is the only encoding of its key.
func wantCanonical[K any](t *testing.T, b []byte) {
	t.Helper()
	if key, err := (table.Ordered[K]{}).Decode(b); err == nil {
		equal(t, "encoded again", string(ordered(t, "decoded again", key).Bytes), string(b))
	}
}

func FuzzIntegerKey(f *testing.F) {
	for _, seed := range []string{
		"00000000000000000007", "-9999999999999999993", "-0776627963145224192", "18446744073709551615",
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		wantCanonical[int64](t, b)
		wantCanonical[uint64](t, b)
		wantCanonical[int8](t, b)
		wantCanonical[uint16](t, b)
	})
}

func FuzzTimeKey(f *testing.F) {
	f.Add([]byte("2026-01-02T15:04:05.000000060Z"))
	f.Fuzz(func(t *testing.T, b []byte) {
		wantCanonical[time.Time](t, b)
		wantCanonical[day](t, b)
	})
}

func FuzzCompositeKey(f *testing.F) {
	for _, seed := range []string{"Ada%20L#00000000000000000007", "a%23b#c", "cafe#01-AB", "0001abff"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		wantCanonical[table.Pair[string, int]](t, b)
		wantCanonical[table.Pair[table.Pair[string, string], string]](t, b)
		wantCanonical[table.Pair[[]byte, uuid]](t, b)
		wantCanonical[digest](t, b)
	})
}

func FuzzStringKey(f *testing.F) {
	f.Add([]byte("Ada\xff"))
	f.Fuzz(func(t *testing.T, b []byte) { equal(t, "stored", string(ordered(t, "key", name(b)).Bytes), string(b)) })
}
