package secure

import (
	"encoding/base64"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
)

// A deployment puts a secret's content into SKIFF_TLS_KEY. The error goes to its log.
func TestErrorOmitsAKeyThatIsGivenAsName(t *testing.T) {
	_, pair, err := NewAuthority("test", time.Hour)
	require.NoError(t, err)

	for _, key := range []string{string(pair.Key), base64.StdEncoding.EncodeToString(pair.Key)} {
		_, newErr := New(Config{CAFile: "ca.pem", CertFile: "app.pem", KeyFile: key})
		_, pairErr := LoadPair(os.DevNull, key)
		for _, err := range []error{newErr, pairErr} {
			if err == nil || strings.Contains(err.Error(), key) {
				t.Errorf("got %v, want an error without the key", err)
			}
		}
	}
}
