package datadir

import (
	"os"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestAbsInLinkedWorkingDirectory(t *testing.T) {
	actual, lexical := testmode.EnterLinkedDir(t)
	for _, dir := range []string{lexical + "/old", lexical + "/both", actual + "/both", actual + "/right"} {
		require.NoError(t, os.Mkdir(dir, 0o700))
	}
	for _, test := range []struct {
		path, want string
		misplaced  bool
	}{
		{"../new", actual + "/new", false},
		{"./x/../../new/", actual + "/new", false},
		{"../right", actual + "/right", false},
		{"../old", lexical + "/old", true},
		{"../both", lexical + "/both", true},
		{"data", lexical + "/current/data", false},
		{"..data", lexical + "/current/..data", false},
		{lexical + "/old", lexical + "/old", false},
	} {
		if got, err := Abs(test.path); got != test.want || err != nil {
			t.Errorf("%s: got %s, %v; want %s", test.path, got, err, test.want)
		}
		warning := Misplaced(test.path)
		if moved := Locate(test.path) != test.path; moved != test.misplaced || (warning != nil) != test.misplaced {
			t.Errorf("%s: got %s and the warning %v, want misplaced = %t", test.path, Locate(test.path), warning, test.misplaced)
		} else if moved && (!strings.Contains(warning.Error(), test.want) || !strings.Contains(warning.Error(), actual)) {
			t.Errorf("%s: got %q, want both paths", test.path, warning)
		}
	}
}
