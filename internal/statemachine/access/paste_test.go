package access

import (
	"slices"
	"strings"
	"testing"

	"github.com/syndtr/goleveldb/leveldb/util"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/shelltest"
)

func TestGrantCommandIsSafeToPaste(t *testing.T) {
	denial := func(role, lock string) string {
		queue := keyspace.Extension(keyspace.LockExtension).Name([]byte(lock + "\x00"))
		return (&DeniedError{Caller: Client(role), Role: role, Need: Key(Write, queue)}).Error()
	}
	shelltest.WantWords(t, denial("app", "jobs/a-1"), `skiff access grant (.*)'$`, "app", "--write", "jobs/a-1")
	for _, name := range slices.Concat(shelltest.HostileNames, []string{"--administer", "a\n", strings.Repeat("a", 101)}) {
		shelltest.WantWords(t, denial("app", name), `skiff access grant (.*)'$`, "app", "--write", "PREFIX")
		shelltest.WantWords(t, denial(name, "job"), `skiff access grant (.*)'$`, "ROLE", "--write", "job")
	}
}

// The suggested command grants what was missing, and no more than that.
func TestDenialNamesTheGrant(t *testing.T) {
	user := func(key string) []byte { return keyspace.Users.Name([]byte(key)) }
	for _, test := range []struct {
		need Need
		want string
	}{
		{Any, "--read PREFIX"},
		{AnyWriter, "--write PREFIX"},
		{Administration, "--administer"},
		{Key(Read, user("a/1")), `--read "a/1"`},
		{Key(Create, user("a/1")), `--create "a/1"`},
		{Key(Write, user("")), "--write PREFIX"},
		{Range(Read, *util.BytesPrefix(user("a/"))), `--read "a/"`},
		{Range(Read, *util.BytesPrefix(user(""))), "--read-all"},
		{Range(Read, util.Range{Start: user("a"), Limit: user("x")}), "--read PREFIX"},
		{Key(Write, keyspace.Extension("user/x").Name([]byte("a"))), `--write "a"`},
		{Key(Write, keyspace.Extension("x").Name([]byte("a"))), "--administer"},
	} {
		err := new(Table).Check(Client("app"), test.need)
		if want := "skiff access grant app " + test.want + "'"; err == nil || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%v: got %v, want it to end in %s", test.need, err, want)
		}
	}
}
