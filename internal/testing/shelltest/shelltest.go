// Package shelltest checks that the commands in messages are safe to paste into a shell.
package shelltest

import (
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// HostileNames are file names that a shell changes unless they are quoted. They do no harm if it
// does.
var HostileNames = []string{"$JOB", "$(echo a)`echo b`", `it's "a" \b`, "a; echo b #"}

// WantWords passes a part of a message to sh as arguments, and checks the words that arrive. That
// part is the first group of the regular expression pattern.
func WantWords(t *testing.T, message, pattern string, want ...string) {
	t.Helper()
	match := regexp.MustCompile(pattern).FindStringSubmatch(message)
	if match == nil {
		t.Errorf("got %q, want a match for %s", message, pattern)
		return
	}
	sh := exec.Command("sh", "-c", `printf '%s\000' `+match[1])
	if sh.Err != nil {
		t.Skip(sh.Err)
	}
	sh.Dir = t.TempDir()
	out, err := sh.Output()
	got := strings.Split(strings.TrimSuffix(string(out), "\x00"), "\x00")
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("sh reads %s as %q (%v), want %q", match[1], got, err, want)
	}
}
