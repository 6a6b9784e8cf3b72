package table_test

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/skifftest"
	"github.com/skiffdb/skiff/table"
)

type (
	oldKey struct {
		Uses  int
		Rules []oldRule
	}
	oldRule struct{ Port int }

	newKey struct {
		Uses         int
		Rules        []newRule
		AllowedCIDRs []string
	}
	newRule struct {
		Port int
		Deny bool
	}

	oldKeys = table.Table[int, oldKey]
	newKeys = table.Table[int, newKey]
)

var restricted = newKey{Rules: []newRule{{22, true}}, AllowedCIDRs: []string{"10.0.0.0/8"}}

// inRollingDeploy runs a test with an old and a new program's table, for each built-in format.
func inRollingDeploy(t *testing.T, test func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys)) {
	onNodeAndClient(t, func(t *testing.T, db *skiff.DB) {
		test(t, db, table.New[int, oldKey](db, "json/"), table.New[int, newKey](db, "json/"))
		test(t, db,
			table.New[int, oldKey](db, "msgpack/").WithValues(table.Msgpack[oldKey]{}),
			table.New[int, newKey](db, "msgpack/").WithValues(table.Msgpack[newKey]{}))
	})
}

// rewritesOf returns each way to read row 1, change it, and write it back.
func rewritesOf(ctx context.Context, db *skiff.DB, keys *oldKeys, change func(*oldKey)) map[string]func() error {
	inTx := func(read func(table.Tx[int, oldKey]) (oldKey, error)) func() error {
		return func() error {
			return db.Update(ctx, func(tx *skiff.Tx) error {
				v, err := read(keys.WithTx(tx))
				if err != nil {
					return err
				}
				change(&v)
				return keys.WithTx(tx).Put(1, v)
			})
		}
	}

	return map[string]func() error{
		"Update": func() error {
			return errorOf(keys.Update(ctx, 1, func(v oldKey, _ bool) (oldKey, error) {
				change(&v)
				return v, nil
			}))
		},
		"CompareAndSwap": func() error {
			v, version, err := keys.GetVersioned(ctx, 1)
			change(&v)
			return errors.Join(err, errorOf(keys.CompareAndSwap(ctx, 1, version, v)))
		},
		"Tx.Get": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) { return tx.Get(1) }),
		"Tx.GetMany": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) {
			rows, err := tx.GetMany(0, 1)
			return rows[0].Value, err
		}),
		"Tx.Scan": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) {
			for row, err := range tx.Scan(table.Range[int]{}) {
				return row.Value, err
			}
			return oldKey{}, skiff.ErrNotFound
		}),
		"second Tx.Put": inTx(func(tx table.Tx[int, oldKey]) (oldKey, error) {
			v, err := tx.Get(1)
			return v, errors.Join(err, tx.Put(1, v))
		}),
	}
}

func TestRewriteKeepsUnknownFields(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		want := restricted
		want.Uses = 1

		for name, rewrite := range rewritesOf(t.Context(), db, older, func(v *oldKey) { v.Uses++ }) {
			require.NoError(t, errors.Join(newer.Put(t.Context(), 1, restricted), rewrite()))
			got, err := newer.Get(t.Context(), 1)
			require.NoError(t, err)
			equal(t, name, got, want)
		}
	})
}

func TestRewriteOfAChangedElementFails(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		require.NoError(t, newer.Put(t.Context(), 1, restricted))

		for name, rewrite := range rewritesOf(t.Context(), db, older, func(v *oldKey) { v.Rules[0].Port++ }) {
			err := rewrite()
			wantError(t, err, skiff.ErrRejected)
			if text := fmt.Sprint(err); !strings.Contains(text, `"Deny"`) || !strings.Contains(text, "Delete and Put") {
				t.Errorf("%s: got %v, want the field and the remedy", name, err)
			}
			wantValue(t, newer, 1, restricted)
		}
	})
}

func TestReplacementRetiresUnknownFields(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		ctx, v := t.Context(), oldKey{Uses: 1}
		inTx := func(write func(table.Tx[int, oldKey]) error) error {
			return db.Update(ctx, func(tx *skiff.Tx) error { return write(older.WithTx(tx)) })
		}

		for _, replace := range []func() error{
			func() error { return older.Put(ctx, 1, v) },
			func() error { return inTx(func(tx table.Tx[int, oldKey]) error { return tx.Put(1, v) }) },
			func() error {
				return inTx(func(tx table.Tx[int, oldKey]) error {
					return errors.Join(errorOf(tx.Get(1)), tx.Delete(1), tx.Put(1, v), tx.Put(1, v))
				})
			},
		} {
			require.NoError(t, errors.Join(newer.Put(ctx, 1, restricted), replace()))
			wantValue(t, newer, 1, newKey{Uses: 1})
		}
	})
}

// An expired row is absent, so a new row with its key must not inherit its fields.
func TestExpiredRowLeavesNoFields(t *testing.T) {
	inRollingDeploy(t, func(t *testing.T, db *skiff.DB, older *oldKeys, newer *newKeys) {
		ctx := t.Context()
		older = older.WithExpiry(func(v oldKey) time.Time {
			return time.Now().Add(time.Duration(2*v.Uses-1) * time.Hour) // an unused key has expired
		})

		require.NoError(t, newer.Put(ctx, 1, restricted))
		require.NoError(t, rewritesOf(ctx, db, older, func(v *oldKey) { v.Uses++ })["Update"]())
		wantValue(t, newer, 1, newKey{Uses: 1})

		require.NoError(t, newer.Put(ctx, 1, restricted))
		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			wantError(t, errorOf(older.WithTx(tx).Get(1)), skiff.ErrNotFound)
			return older.WithTx(tx).Put(1, oldKey{Uses: 1})
		}))
		wantValue(t, newer, 1, newKey{Uses: 1})
	})
}

func TestSwapOnALaggingNodeKeepsUnknownFields(t *testing.T) {
	inCluster(t, 3, func(t *testing.T, c *skifftest.Cluster) {
		ctx, leader := t.Context(), c.WaitLeader()
		follower := (leader + 1) % 3
		newer := table.New[int, newKey](c.DB(leader), "key/")
		older := table.New[int, oldKey](c.DB(follower).WithConsistency(skiff.StaleReads), "key/")

		version, err := newer.CompareAndSwap(ctx, 1, 0, newKey{})
		require.NoError(t, err)
		c.Settle(follower)
		c.SetLink(leader, follower, skifftest.Link{Delay: 20 * time.Millisecond})
		version, err = newer.CompareAndSwap(ctx, 1, version, newKey{AllowedCIDRs: restricted.AllowedCIDRs})
		require.NoError(t, err)

		require.NoError(t, errorOf(older.CompareAndSwap(ctx, 1, version, oldKey{Uses: 1})))
		wantValue(t, newer, 1, newKey{Uses: 1, AllowedCIDRs: restricted.AllowedCIDRs})
		wantError(t, errorOf(older.CompareAndSwap(ctx, 1, version, oldKey{})), skiff.ErrConflict)

		canceled, cancel := context.WithCancel(ctx)
		cancel()
		_, err = older.CompareAndSwap(canceled, 2, version, oldKey{})
		wantError(t, err, skiff.ErrNotApplied, context.Canceled)
	})
}

// The version can come from a newer program, for example as an ETag.
func TestStrictSwapDropsNoField(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		newer := table.New[int, newKey](db, "key/")
		older := table.New[int, oldKey](db, "key/").WithValues(table.StrictJSON[oldKey]{})

		version, err := newer.CompareAndSwap(ctx, 1, 0, restricted)
		require.NoError(t, err)
		wantError(t, errorOf(older.CompareAndSwap(ctx, 1, version, oldKey{Uses: 1})), skiff.ErrRejected)
		wantValue(t, newer, 1, restricted)

		// A row that is invalid in another way can still be repaired.
		version, err = table.New[int, any](db, "key/").CompareAndSwap(ctx, 2, 0, map[string]any{"Uses": "a", "x": 1})
		require.NoError(t, err)
		require.NoError(t, errorOf(older.CompareAndSwap(ctx, 2, version, oldKey{Uses: 1})))
	})
}

func TestPutsInATransactionNeedNoRoundTrip(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.Client()
		older := table.New[int, oldKey](db, "key/")
		require.NoError(t, table.New[int, newKey](db, "key/").Put(ctx, 1, restricted))

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			v, err := older.WithTx(tx).Get(1)
			start := time.Now()
			err = errors.Join(err, older.WithTx(tx).Put(1, v), older.WithTx(tx).Put(1, v), older.WithTx(tx).Put(2, v))
			equal(t, "time of the puts", time.Since(start), 0)
			return err
		}))
	})
}

// The transaction reads more than it keeps in memory.
func TestLargeTransactionKeepsUnknownFields(t *testing.T) {
	inCluster(t, 1, func(t *testing.T, c *skifftest.Cluster) {
		ctx, db := t.Context(), c.DB(0)
		older := table.New[int, oldKey](db, "key/").WithValues(table.Msgpack[oldKey]{})
		newer := table.New[int, newKey](db, "key/").WithValues(table.Msgpack[newKey]{})
		large := newKey{AllowedCIDRs: []string{strings.Repeat("x", 1<<20)}}
		require.NoError(t, errorOf(newer.PutAll(ctx, slices.All(slices.Repeat([]newKey{large}, 18)))))

		require.NoError(t, db.Update(ctx, func(tx *skiff.Tx) error {
			keysOf(t, older.WithTx(tx).Scan(table.Range[int]{}))
			return errors.Join(older.WithTx(tx).Put(17, oldKey{Uses: 1}), older.WithTx(tx).Put(17, oldKey{Uses: 2}))
		}))

		got, err := newer.Get(ctx, 17)
		require.NoError(t, err)
		equal(t, "uses and CIDRs", []int{got.Uses, len(got.AllowedCIDRs)}, []int{2, 1})
	})
}

type (
	// document has a field of each kind that a merge treats differently.
	document struct {
		UserID  int                `json:",omitempty"`
		Pointer *oldRule           `json:",omitempty"`
		Struct  oldRule            `json:",omitzero"`
		Map     map[string]oldRule `json:",omitempty"`
		ByPort  map[int]oldRule    `json:",omitempty"`
		List    []sparseRule       `json:",omitempty"`
		Any     map[string]any     `json:",omitempty"`
		Raw     json.RawMessage    `json:",omitempty"`
		Own     *aliased           `json:",omitempty"`
		Renamed *renamed           `json:",omitempty"`
		Set     ruleSet            `json:",omitempty"`
	}
	sparseRule struct {
		Port int    `json:",omitempty"`
		Note string `json:",omitempty"`
	}
	// renamed also reads its field under an old name.
	renamed struct{ Name string }
	// ruleSet writes its elements in sorted order.
	ruleSet map[sparseRule]bool
)

func (r *renamed) UnmarshalJSON(b []byte) error {
	var both struct{ Name, Title string }
	err := json.Unmarshal(b, &both)
	r.Name = cmp.Or(both.Name, both.Title)
	return err
}

func (s ruleSet) MarshalJSON() ([]byte, error) {
	return json.Marshal(slices.SortedFunc(maps.Keys(s), func(a, b sparseRule) int {
		return cmp.Or(cmp.Compare(a.Port, b.Port), cmp.Compare(a.Note, b.Note))
	}))
}

func (s *ruleSet) UnmarshalJSON(b []byte) error {
	var rules []sparseRule
	err := json.Unmarshal(b, &rules)
	*s = ruleSet{}
	for _, rule := range rules {
		(*s)[rule] = true
	}
	return err
}

const refused = "refused"

var mergeCases = []struct {
	name, stored string
	change       func(*document)
	want         string
}{
	{"white space and escapes", ` { "\u0078" : [ 1, "}\\\"," ] , "User\u0049D":1 } `,
		func(d *document) { d.UserID++ }, `{"UserID":2,"\u0078":[ 1, "}\\\"," ]}`},
	{"cleared field", `{"UserID":1,"x":1}`, func(d *document) { d.UserID = 0 }, `{"x":1}`},
	{"name in another case", `{"userId":1}`, func(d *document) { d.UserID++ }, `{"UserID":2}`},
	{"cleared name in another case", `{"userId":1}`, func(d *document) { d.UserID = 0 }, `{}`},
	{"within a name in another case", `{"pointer":{"port":1,"x":1}}`,
		func(d *document) { d.Pointer.Port++ }, `{"Pointer":{"Port":2,"x":1}}`},
	{"removed pointer", `{"Pointer":{"Port":1,"x":1}}`, func(d *document) { d.Pointer = nil }, `{}`},
	{"struct becomes omitted", `{"Struct":{"Port":1,"x":1}}`,
		func(d *document) { d.Struct.Port = 0 }, `{"Struct":{"x":1}}`},
	{"struct was omitted", `{"Struct":{"Port":0,"x":1}}`,
		func(d *document) { d.Struct.Port = 1 }, `{"Struct":{"Port":1,"x":1}}`},
	{"keys of a map keep their case", `{"Map":{"a":{"x":1},"A":{"x":2}}}`,
		func(d *document) { delete(d.Map, "a") }, `{"Map":{"A":{"Port":0,"x":2}}}`},
	{"key in another spelling", `{"ByPort":{"01":{"Port":1}}}`, func(*document) {}, `{"ByPort":{"1":{"Port":1}}}`},
	{"within a key in another spelling", `{"ByPort":{"01":{"x":1}}}`, func(*document) {}, refused},

	{"element is added", `{"List":[{"Port":1,"x":1}]}`,
		func(d *document) { d.List = slices.Insert(d.List, 0, sparseRule{}) }, `{"List":[{},{"Port":1,"x":1}]}`},
	{"element is removed", `{"List":[{"Port":1,"x":1},{"Port":2,"x":2}]}`,
		func(d *document) { d.List = d.List[1:] }, `{"List":[{"Port":2,"x":2}]}`},
	{"element moves to the front", `{"List":[{"Port":1},{"Port":2,"x":2}]}`,
		func(d *document) { d.List = d.List[1:] }, `{"List":[{"Port":2,"x":2}]}`},
	{"elements are reversed", `{"List":[{"Port":1,"x":1},{"Port":2}]}`,
		func(d *document) { slices.Reverse(d.List) }, `{"List":[{"Port":2},{"Port":1,"x":1}]}`},
	{"another element is changed", `{"List":[{"Port":1,"x":1},{"Port":2}]}`,
		func(d *document) { d.List[1].Port++ }, `{"List":[{"Port":1,"x":1},{"Port":3}]}`},
	{"omitted field is not unknown", `{"List":[{"port":1,"note":""}]}`,
		func(d *document) { d.List[0].Port++ }, `{"List":[{"Port":2}]}`},
	{"element is changed", `{"List":[{"Port":1,"x":1}]}`, func(d *document) { d.List[0].Port++ }, refused},
	{"element becomes like another", `{"List":[{"Port":1},{"Port":2,"x":1}]}`,
		func(d *document) { d.List = []sparseRule{{Port: 2}, {Port: 3}} }, refused},
	{"one of two twins is removed", `{"List":[{"x":1},{"x":2}]}`, func(d *document) { d.List = d.List[1:] }, refused},

	{"long integer", `{"Any":{"a":9007199254740993,"b":9007199254740993}}`,
		func(d *document) { d.Any["b"] = 1 }, `{"Any":{"a":9007199254740993,"b":1}}`},
	{"raw JSON, stored escaped", `{"Raw":{"a":"\u0026","b":1},"x":1}`,
		func(d *document) { d.Raw = json.RawMessage(`{"a":"&"}`) }, `{"Raw":{"a":"&"},"x":1}`},
	{"own marshaler", `{"Own":{"Name":"a","x":1}}`,
		func(d *document) { d.Own.Name = "b" }, `{"Own":{"Name":"b","x":1}}`},
	{"old name would return", `{"Renamed":{"Title":"a"}}`, func(d *document) { d.Renamed.Name = "" }, refused},
	{"set in another order", `{"Set":[{"Port":2,"Note":"a"},{"Port":1}]}`,
		func(d *document) { d.Set = ruleSet{{Port: 3}: true} }, `{"Set":[{"Port":3}]}`},
}

// rewrite returns what a read-modify-write of a stored row writes.
func rewrite[T any](format string, stored []byte, change func(*T)) ([]byte, error) {
	decoded, err := table.Decode(format, stored, reflect.TypeFor[T]())
	if err != nil {
		return nil, err
	}
	change(decoded.Addr().Interface().(*T))
	return table.Rewrite(format, stored, decoded)
}

func TestMergeOfJSON(t *testing.T) {
	for _, test := range mergeCases {
		got, err := rewrite("JSON", []byte(test.stored), test.change)
		if err != nil && strings.Contains(err.Error(), "could lose") {
			got = []byte(refused)
		}
		if string(got) != test.want {
			t.Errorf("%s: got %s and %v, want %s", test.name, got, err, test.want)
		}
	}
}

// login reads a password that it never writes. It keeps its input, and has cycles.
type login struct {
	Hash     string
	Password string    `json:"-"`
	Self     *login    `json:"-"`
	Siblings []login   `json:"-"`
	Expires  time.Time `json:"-"`
	input    string
}

func (l *login) UnmarshalJSON(b []byte) error {
	var stored struct {
		Hash, Password string
		Expires        time.Time
	}
	err := json.Unmarshal(b, &stored)
	*l = login{Hash: stored.Hash, Password: stored.Password, Expires: stored.Expires, Self: l, input: string(b)}
	l.Siblings = make([]login, 1)
	l.Siblings[0].Siblings = l.Siblings
	return err
}

func TestClearedFieldThatIsOnlyReadDoesNotReturn(t *testing.T) {
	hash := func(l *login) { l.Hash, l.Password, l.Expires = "h", "", time.Time{} }
	for _, stored := range []string{`{"Password":"plain"}`, `{"Expires":"2020-01-01T00:00:00Z"}`} {
		got, err := rewrite("JSON", []byte(stored), hash)
		if err == nil || !strings.Contains(err.Error(), "could lose") {
			t.Errorf("%s: got %s and %v, want a refusal", stored, got, err)
		}
	}

	got, err := rewrite("JSON", []byte(`{"x":1}`), hash)
	if want := `{"Hash":"h","x":1}`; string(got) != want {
		t.Errorf("with an unknown field: got %s and %v, want %s", got, err, want)
	}
}

// throughOldProgram returns a value after a program with type Old has changed it, in MessagePack.
func throughOldProgram[New, Old any](v New, change func(*Old)) (New, error) {
	b, err := table.Msgpack[New]{}.Encode(v)
	if err == nil {
		b, err = rewrite("Msgpack", b, change)
	}
	if err != nil {
		return v, err
	}
	return table.Msgpack[New]{}.Decode(b)
}

//nolint:unused // the library reads the tag of _struct
func TestMergeOfMsgpack(t *testing.T) {
	type oldTuple struct {
		_struct struct{} `codec:",toarray"`
		A       float64
		B       int
	}
	type newTuple struct {
		_struct struct{} `codec:",toarray"`
		A       float64
		B, C    int
	}
	tuple, err := throughOldProgram(newTuple{A: math.NaN(), C: 3}, func(v *oldTuple) { v.B = 2 })
	require.NoError(t, err)
	equal(t, "tuple", []int{tuple.B, tuple.C}, []int{2, 3})

	// The keys have another encoding in the old program, and the map needs a longer header.
	rules := map[uint16]newRule{}
	for port := range uint16(300) {
		rules[port] = newRule{Deny: true}
	}
	got, err := throughOldProgram(rules, func(v *map[int]oldRule) { (*v)[200] = oldRule{1} })
	require.NoError(t, err)
	rules[200] = newRule{1, true}
	equal(t, "map", got, rules)

	if _, err := throughOldProgram(map[newRule]int{{1, true}: 1}, func(*map[oldRule]int) {}); err == nil {
		t.Error("a key has lost a field without an error")
	}
}

// FuzzMerge checks that a rewrite of any row that decodes fails, or reads back as the new value.
func FuzzMerge(f *testing.F) {
	for _, test := range mergeCases {
		f.Add([]byte(test.stored), []byte(test.want))

		var stored, next map[string]any
		if json.Unmarshal([]byte(test.stored), &stored) == nil && json.Unmarshal([]byte(test.want), &next) == nil {
			a, _ := table.Msgpack[any]{}.Encode(stored)
			b, _ := table.Msgpack[any]{}.Encode(next)
			f.Add(a, b)
		}
	}

	f.Fuzz(func(t *testing.T, stored, changed []byte) {
		fuzzMerge(t, "JSON", table.JSON[document]{}, stored, changed)
		fuzzMerge(t, "Msgpack", table.Msgpack[document]{}, stored, changed)
	})
}

func fuzzMerge(t *testing.T, format string, c table.Codec[document], stored, changed []byte) {
	next, err := c.Decode(changed)
	if err != nil {
		return
	}
	merged, err := table.Rewrite(format, stored, reflect.ValueOf(&next).Elem())
	if err != nil {
		return
	}

	plain, err := c.Encode(next)
	require.NoError(t, err)
	want, errWant := c.Decode(plain)
	got, errGot := c.Decode(merged)
	require.NoError(t, errors.Join(errWant, errGot))

	wantJSON, _ := json.Marshal(want)
	gotJSON, _ := json.Marshal(got)
	equal(t, format, string(gotJSON), string(wantJSON))
}
