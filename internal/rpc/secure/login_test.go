package secure

import (
	"crypto/rand"
	"os"
	"testing"

	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestOnlyATokenReplacesAToken(t *testing.T) {
	first := layerWith(t, NewSecret()).NewToken()
	bare := rand.Text() + rand.Text()
	file := secretFile(t, first)
	l, err := NewWithToken(Config{SecretFile: secretFile(t, NewSecret())}, first, file)
	require.NoError(t, err)

	for _, test := range []struct{ content, want string }{
		{content: "changeme", want: first},
		{content: "skiff: no leader\n", want: first},
		{content: bare + "\n", want: bare},
		{content: first, want: first},
	} {
		require.NoError(t, os.WriteFile(file, []byte(test.content), 0o600))
		if got := l.login().token; got != test.want {
			t.Errorf("with %q in the file: got the token %q, want %q", test.content, got, test.want)
		}
	}
}
