package datadir

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/skiffdb/skiff/internal/base/errs"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

func TestAbsInLinkedWorkingDirectory(t *testing.T) {
	actual, lexical := testmode.EnterLinkedDir(t)
	for _, dir := range []string{
		lexical + "/empty", lexical + "/old/raft", lexical + "/both/raft", actual + "/both/raft", actual + "/right/raft",
	} {
		require.NoError(t, os.MkdirAll(dir, 0o700))
	}
	require.NoError(t, os.WriteFile(lexical+"/marker", []byte("{}"), 0o600))
	require.NoError(t, os.Symlink("not mounted", lexical+"/dangling"))
	require.NoError(t, os.Symlink(actual+"/right", lexical+"/right"))

	for path, want := range map[string]string{
		"../new":         actual + "/new",
		"../new/node/1":  actual + "/new/node/1",
		"./x/../../new/": actual + "/new",
		"../right":       actual + "/right",
		"../empty":       actual + "/empty",
		"data":           lexical + "/current/data",
		"..data":         lexical + "/current/..data",
		lexical + "/old": lexical + "/old",
	} {
		if got, err := Abs(path); got != want || err != nil {
			t.Errorf("%s: got %s, %v; want %s", path, got, err, want)
		}
	}

	for _, name := range []string{"/old", "/both", "/marker", "/dangling", "/dangling/node/1"} {
		_, err := Abs(".." + name)
		if !errors.Is(err, errs.ErrMismatch) ||
			!strings.Contains(err.Error(), actual+name) || !strings.Contains(err.Error(), lexical+name) {
			t.Errorf("..%s: got %v, want ErrMismatch with both paths", name, err)
		}
	}
}
