package access

import (
	"slices"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/storage/keyspace"
	"github.com/skiffdb/skiff/internal/testing/shelltest"
)

func TestGrantCommandIsSafeToPaste(t *testing.T) {
	denial := func(role, lock string) string {
		queue := keyspace.Extension(keyspace.LockExtension).Name([]byte(lock + "\x00"))
		return (&DeniedError{Caller: Client(role), Role: role, Need: Key(Write, queue)}).Error()
	}
	shelltest.WantWords(t, denial("app", "jobs/a-1"), `skiff access grant (.*)`, "app", "--write", "jobs/a-1")
	for _, name := range slices.Concat(shelltest.HostileNames, []string{"--administer", "a\n", strings.Repeat("a", 101)}) {
		for _, got := range []string{denial("app", name), denial(name, "job")} {
			if strings.Contains(got, "skiff access") {
				t.Errorf("got %s, want no command", got)
			}
		}
	}
}
