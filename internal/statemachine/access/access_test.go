package access

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/statemachine/command"
	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/golden"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func grant(role string, r Right, prefix string) Change {
	return Change{Op: Grant, Role: role, Right: r, Prefix: []byte(prefix)}
}

func table(t testing.TB, changes ...Change) *Table {
	t.Helper()
	next, err := (&Table{}).Apply(append(changes, Change{Op: Grant, Role: "root", Right: Administer}))
	require.NoError(t, err)
	return next
}

func TestCheck(t *testing.T) {
	token := HashToken("secret")
	rights := table(t,
		grant("till", Write, "till/"),
		grant("app", Read, "a/"), grant("app", Write, "a/b/"),
		grant("reader", Read, ""), grant("end", Read, "\xff\xff"),
		grant("meter", Create, "event/"),
		Change{Op: AddToken, Role: "app", Token: token},
	)

	key := func(r Right, k string) Need { return Key(r, keyspace.Users.Name([]byte(k))) }
	keys := func(r Right, from, to string) Need {
		limit := []byte(to)
		if to == "" {
			limit = nil
		}
		return Range(r, *keyspace.Users.Range(&util.Range{Start: []byte(from), Limit: limit}))
	}
	attached := func(k string) []byte { return keyspace.Attachment(7, keyspace.Users.Name([]byte(k))) }
	app := Client("app")
	outbox := keyspace.Extension("user/outbox")

	for _, test := range []struct {
		name   string
		caller Caller
		need   Need
		ok     bool
	}{
		{"the cluster itself", "", Administration, true},
		{"a key", app, key(Read, "a/1"), true},
		{"the prefix itself", app, key(Read, "a/"), true},
		{"another key", app, key(Read, "b"), false},
		{"a shorter key", app, key(Read, "a"), false},
		{"a write", app, key(Write, "a/b/1"), true},
		{"a write where reads are allowed", app, key(Write, "a/1"), false},
		{"a range", app, keys(Read, "a/1", "a/2"), true},
		{"the whole prefix", app, keys(Read, "a/", "a0"), true},
		{"more than the prefix", app, keys(Read, "a/", "a1"), false},
		{"a range without an end", app, keys(Read, "a/", ""), false},
		{"a range that begins before", app, keys(Read, "a", "a0"), false},
		{"all keys", Client("reader"), keys(Read, "", ""), true},
		{"a prefix without a successor", Client("end"), keys(Read, "\xff\xff", ""), true},
		{"administration", app, Administration, false},
		{"administration by an administrator", Client("root"), Administration, true},
		{"an administrator reads", Client("root"), key(Read, "a"), false},
		{"an extension's key", Client("reader"), Key(Read, keyspace.Extension("x").Name(nil)), false},
		{"an extension's key for an administrator", Client("root"), Key(Read, keyspace.Extension("x").Name(nil)), true},
		{"a key of a users' extension", app, Key(Read, outbox.Name([]byte("a/1"))), true},
		{"a write there", app, Key(Write, outbox.Name([]byte("a/b/1"))), true},
		{"a write there where reads are allowed", app, Key(Write, outbox.Name([]byte("a/1"))), false},
		{"a read there where only writes are allowed", Client("till"), Key(Read, outbox.Name([]byte("till/1"))), true},
		{"the same read of a users' key", Client("till"), key(Read, "till/1"), false},
		{"a range there", Client("till"), Range(Read, *outbox.Range(util.BytesPrefix([]byte("till/")))), true},
		{"all keys there", Client("till"), Range(Read, *outbox.Range(nil)), false},
		{"all keys there, for a role that may read all keys", Client("reader"), Range(Read, *outbox.Range(nil)), true},
		{"to attach a key to a lease", app, Key(Write, keyspace.Attachment(7, keyspace.Users.Name([]byte("a/b/1")))), true},
		{"to attach a key that is only read", app, Key(Write, keyspace.Attachment(7, keyspace.Users.Name([]byte("a/1")))), false},
		{"to attach a key of a users' extension", app, Key(Write, keyspace.Attachment(7, outbox.Name([]byte("a/b/1")))), true},
		{
			"to attach a key of another extension", app,
			Key(Write, keyspace.Attachment(7, keyspace.Extension("x").Name([]byte("a/b/1")))), false,
		},
		{
			"to attach an attachment", app,
			Key(Write, keyspace.Attachment(7, keyspace.Attachment(8, keyspace.Users.Name([]byte("a/b/1"))))), false,
		},
		{"all attachments of a lease", app, Range(Read, *keyspace.Attachments(7)), false},
		{"to use a lease", app, Key(Read, keyspace.Lease(7)), true},
		{"to say that it is used", app, Key(Write, keyspace.LeaseUsed(7)), true},
		{"to make a lease", app, Key(Write, keyspace.Lease(7)), false},
		{"all leases", app, Range(Read, *keyspace.AllLeases(0)), false},
		{"a range that begins with a lease", app, Range(Read, util.Range{Start: keyspace.Lease(7), Limit: keyspace.Lease(9)}), false},
		{
			"a range that includes its last lease", app,
			Range(Read, util.Range{Start: keyspace.Lease(7), Limit: append(keyspace.Lease(9), 0)}), false,
		},
		{"a range that begins with an attachment", app, Range(Read, util.Range{Start: attached("a/1"), Limit: attached("z")}), false},
		{"attachments with a common prefix", app, Range(Read, util.Range{Start: attached("a/"), Limit: attached("a/z")}), false},
		{"a range over two extensions", Client("reader"), Range(Read, util.Range{Start: outbox.Name(nil), Limit: []byte{3}}), false},
		{"anything", app, Any, true},
		{"an unknown role", Client("other"), Any, false},
		{"no name", Client(""), Any, false},
		{"to create a key", Client("meter"), key(Create, "event/1"), true},
		{"to create another key", Client("meter"), key(Create, "a/b/1"), false},
		{"to write a key that it may create", Client("meter"), key(Write, "event/1"), false},
		{"to read a key that it may create", Client("meter"), key(Read, "event/1"), false},
		{
			"to attach a key that it may create", Client("meter"),
			Key(Write, keyspace.Attachment(7, keyspace.Users.Name([]byte("event/1")))), false,
		},
		{"a key of a users' extension that it may create", Client("meter"), Key(Write, outbox.Name([]byte("event/1"))), false},
		{"to create where it may write", app, key(Create, "a/b/1"), true},
		{"to create where it may read", app, key(Create, "a/1"), false},
		{"a token", ClientWithToken(token), key(Read, "a/1"), true},
		{"another token", ClientWithToken(HashToken("other")), Any, false},
		{"a truncated token hash", Client(tokenPrefix + "00"), Any, false},
		{"a token hash with a suffix", ClientWithToken(token) + "x", Any, false},
		{"two roles", app.As("reader"), key(Read, "a/1"), true},
		{"more than one of two roles may do", Client("reader").As("app"), key(Read, "b"), false},
		{"a role that does not exist", app.As("other"), Any, false},
		{"a role of the cluster itself", Caller("").As("app"), key(Read, "b"), false},
	} {
		err := rights.Check(test.caller, test.need)
		if (err == nil) != test.ok {
			t.Errorf("%s: got %v, want allowed: %t", test.name, err, test.ok)
		}
		if err := (&Table{}).Check(test.caller, test.need); (err == nil) == test.caller.HasRoles() {
			t.Errorf("%s, without any role: got %v, want only members and clients without TLS allowed", test.name, err)
		}
	}
}

// A write that can only create user keys needs only the create permission.
func TestNeeds(t *testing.T) {
	user := func(key string) []byte { return keyspace.Users.Name([]byte(key)) }
	put := func(name []byte) command.Op { return command.Op{Key: name} }
	absent := func(name []byte) command.Condition {
		return command.Condition{Kind: command.CondVersion, Key: name}
	}
	remove := command.Op{Kind: command.OpDelete, Key: user("a")}
	position := keyspace.Extension("user/outbox").Name([]byte("a"))
	for _, test := range []struct {
		name       string
		ops        []command.Op
		conditions []command.Condition
		want       string
	}{
		{"an append", []command.Op{{Kind: command.OpAppend, Key: user("a")}}, nil, `[create key "a"]`},
		{
			"an append to an extension", []command.Op{{Kind: command.OpAppend, Key: position}}, nil,
			`[write key "a" of extension "user/outbox"]`,
		},
		{"a put if absent", []command.Op{put(user("a"))}, []command.Condition{absent(user("a"))}, `[create key "a" create key "a"]`},
		{"a put", []command.Op{put(user("a"))}, nil, `[write key "a"]`},
		{
			"a put if another key is absent", []command.Op{put(user("a"))}, []command.Condition{absent(user("b"))},
			`[write key "a" read key "b"]`,
		},
		{
			"a put of a version", []command.Op{put(user("a"))},
			[]command.Condition{{Kind: command.CondVersion, Key: user("a"), Version: 7}},
			`[write key "a" read key "a"]`,
		},
		{
			"a put of a value", []command.Op{put(user("a"))},
			[]command.Condition{{Kind: command.CondValue, Key: user("a")}},
			`[write key "a" read key "a"]`,
		},
		{"a range", nil, []command.Condition{{Kind: command.CondRange, Key: user("a"), Limit: user("z")}}, `[read all keys from "a" on]`},
		{
			"a put if absent that also compares the value", []command.Op{put(user("a"))},
			[]command.Condition{{Kind: command.CondValue, Key: user("a")}, absent(user("a"))},
			`[create key "a" read key "a" create key "a"]`,
		},
		{
			"one of two puts", []command.Op{put(user("a")), put(user("b"))}, []command.Condition{absent(user("b"))},
			`[write key "a" create key "b" create key "b"]`,
		},
		{"a deletion if absent", []command.Op{remove}, []command.Condition{absent(user("a"))}, `[write key "a" read key "a"]`},
		{
			"a put and a deletion", []command.Op{put(user("a")), remove}, []command.Condition{absent(user("a"))},
			`[create key "a" write key "a" create key "a"]`,
		},
		{
			"a put to an extension if absent", []command.Op{put(position)}, []command.Condition{absent(position)},
			`[write key "a" of extension "user/outbox" read key "a" of extension "user/outbox"]`,
		},
		{
			"with a lease", []command.Op{put(user("a")), put(keyspace.Attachment(7, user("a")))},
			[]command.Condition{absent(user("a"))},
			`[create key "a" write key "a", which a lease or a TTL would delete create key "a"]`,
		},
	} {
		if got := fmt.Sprint(Needs(test.ops, test.conditions)); got != test.want {
			t.Errorf("%s needs to %s, want %s", test.name, got, test.want)
		}
	}
}

// Only an admin may write a lease's usage marker, unless the value is empty and the write requires
// that lease to exist.
func TestUsageMarkerNeedsAdmin(t *testing.T) {
	lookalike := keyspace.Users.Name(keyspace.Lease(7)[1:])
	for _, test := range []struct {
		name, value string
		condition   command.Condition
		want        Right
	}{
		{"the lease exists", "", command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(7)}, Write},
		{"a value", "v", command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(7)}, Administer},
		{"the lease is absent", "", command.Condition{Kind: command.CondVersion, Key: keyspace.Lease(7)}, Administer},
		{"another lease exists", "", command.Condition{Kind: command.CondPresent, Key: keyspace.Lease(8)}, Administer},
		{"a user key exists", "", command.Condition{Kind: command.CondPresent, Key: lookalike}, Administer},
	} {
		needs := Needs([]command.Op{{Key: keyspace.LeaseUsed(7), Value: []byte(test.value)}}, []command.Condition{test.condition})
		if got := needs[0].Right; got != test.want {
			t.Errorf("%s: got %v, want %v", test.name, got, test.want)
		}
	}
}

// covers agrees with a comparison against util.BytesPrefix.
func TestCovers(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	some := func() []byte {
		b := make([]byte, r.IntN(4))
		for i := range b {
			b[i] = []byte{0, 1, 0xfe, 0xff}[r.IntN(4)]
		}
		return b
	}

	for range 100_000 {
		prefix, start, limit := some(), some(), some()
		if r.IntN(4) == 0 {
			limit = nil
		}
		if limit != nil && bytes.Compare(start, limit) >= 0 {
			continue
		}

		all := util.BytesPrefix(prefix)
		want := bytes.Compare(start, all.Start) >= 0 && (all.Limit == nil || limit != nil && bytes.Compare(limit, all.Limit) <= 0)
		if len(prefix) == 0 {
			want = true
		}
		if got := covers(prefix, start, limit); got != want {
			t.Fatalf("prefix %x, range %x to %x (nil: %t): %t, want %t", prefix, start, limit, limit == nil, got, want)
		}
	}
}

func TestApply(t *testing.T) {
	rights := table(t, grant("app", Read, "a"))
	for _, test := range []struct {
		name    string
		changes []Change
		err     error
	}{
		{"again", []Change{grant("app", Read, "a")}, nil},
		{"of a role that does not exist", []Change{{Op: Remove, Role: "other"}, {Op: Revoke, Role: "other", Right: Read}}, nil},
		{"the last administrator", []Change{{Op: Revoke, Role: "root", Right: Administer}}, ErrNoAdministrator},
		{"the last administrator's role", []Change{{Op: Remove, Role: "root"}}, ErrNoAdministrator},
		{"another administrator first", []Change{grant("app", Administer, ""), {Op: Remove, Role: "root"}}, nil},
		{"a token without a role", []Change{{Op: AddToken, Role: "other"}}, ErrInvalid},
		{"no name", []Change{grant("", Read, "")}, ErrInvalid},
		{"a long name", []Change{grant(strings.Repeat("x", maxName+1), Read, "")}, ErrInvalid},
		{"a name that is not UTF-8", []Change{grant("\xff", Read, "")}, ErrInvalid},
		{"the name of a token", []Change{grant("token:00", Read, "")}, ErrInvalid},
		{"two names", []Change{grant("a\x00b", Read, "")}, ErrInvalid},
		{"an unknown right", []Change{grant("app", 9, "")}, ErrInvalid},
		{"an unknown change", []Change{{Op: 9, Role: "app"}}, ErrInvalid},
		{"too much", []Change{grant("app", Read, string(make([]byte, maxTable)))}, ErrTableFull},
	} {
		before := rights.Encode()
		if _, err := rights.Apply(test.changes); !errors.Is(err, test.err) {
			t.Errorf("%s: %v, want %v", test.name, err, test.err)
		}
		if !bytes.Equal(rights.Encode(), before) {
			t.Errorf("%s has changed the table before", test.name)
		}
	}
}

// Grants and revocations are idempotent, and leave the previous table unchanged.
func TestGrantAndRevoke(t *testing.T) {
	for _, test := range []struct {
		op           Op
		prefix, want string
	}{
		{Grant, "a", "[a b c d]"},
		{Grant, "b", "[b c d]"},
		{Revoke, "a", "[b c d]"},
		{Revoke, "b", "[c d]"},
	} {
		old := table(t, grant("app", Read, "b"), grant("app", Read, "c"), grant("app", Read, "d"))
		next, err := old.Apply([]Change{{Op: test.op, Role: "app", Right: Read, Prefix: []byte(test.prefix)}})
		require.NoError(t, err)
		if got := fmt.Sprintf("%s", next.role("app").Read); got != test.want {
			t.Errorf("change %d of %q: got %s, want %s", test.op, test.prefix, got, test.want)
		}
		if got := fmt.Sprintf("%s", old.role("app").Read); got != "[b c d]" {
			t.Errorf("change %d of %q modified the previous table: %s, want [b c d]", test.op, test.prefix, got)
		}
	}
}

// The table is stored in the state, and its changes in the log, so their encodings must not change.
func TestGoldenTable(t *testing.T) {
	changes := []Change{grant("app", Read, "a"), {Op: AddToken, Role: "app", Token: HashToken("secret")}}
	creates := grant("meter", Create, "event/")
	golden.Compare(t, "testdata/access.golden", []golden.Encoding{
		{Name: "changes", Bytes: EncodeChanges(changes)},
		{Name: "table", Bytes: table(t, changes...).Encode()},
		{Name: "changes with the right to create", Bytes: EncodeChanges([]Change{creates})},
		{Name: "table with the right to create", Bytes: table(t, creates).Encode()},
	})
}

func FuzzDecode(f *testing.F) {
	f.Add(table(f, grant("app", Read, "a")).Encode())
	f.Add(EncodeChanges([]Change{grant("app", Write, "a"), {Op: RemoveTokens, Role: "root"}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		rights, err := DecodeTable(b)
		if err == nil {
			_ = rights.Check(Client("app"), Administration)
		}
		if changes, err := DecodeChanges(b); err == nil {
			if next, err := table(t).Apply(changes); err == nil && !next.On() {
				t.Error("the changes left no admin role")
			}
		}
	})
}

func BenchmarkCheck(b *testing.B) {
	var changes []Change
	for i := range 20 {
		changes = append(changes, grant(fmt.Sprint("role", i), Read, fmt.Sprint(i, "/")))
	}
	rights, need, caller := table(b, changes...), Key(Read, keyspace.Users.Name([]byte("7/key"))), Client("role7")
	b.ReportAllocs()
	for b.Loop() {
		if err := rights.Check(caller, need); err != nil {
			b.Fatal(err)
		}
	}
}

// The cost must not depend on the number of roles.
func BenchmarkCheckOfToken(b *testing.B) {
	for _, roles := range []int{1, 1500} {
		b.Run(fmt.Sprint(roles, " roles"), func(b *testing.B) {
			rights := &Table{Roles: []Role{{Name: "admin", Administer: true}}}
			for i := range roles {
				name := fmt.Sprintf("tenant%04d", i)
				rights.Roles = append(rights.Roles, Role{Name: name, Tokens: []Token{HashToken(name)}, Read: [][]byte{{}}})
			}
			need, caller := Key(Read, keyspace.Users.Name(nil)), ClientWithToken(rights.Roles[roles].Tokens[0])
			for b.Loop() {
				if err := rights.Check(caller, need); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
