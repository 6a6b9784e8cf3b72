package leveldb

import (
	"encoding/base64"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestSecurityFromEnv(t *testing.T) {
	defer configured.Store(nil)
	t.Setenv("SKIFF_ADDRESS", "192.0.2.1")
	t.Setenv("SKIFF_ACTIVE", "one")
	t.Setenv("SKIFF_DIR", t.TempDir())
	require.NoError(t, ReplicateFromEnv())

	_, err := OpenFile(filepath.Join(t.TempDir(), "notes"), nil)
	if got := fmt.Sprint(err); !strings.Contains(got, "SKIFF_SECRET_FILE") || !strings.Contains(got, "SKIFF_INSECURE") {
		t.Errorf("got %v, want a refusal that names both variables", err)
	}

	t.Setenv("SKIFF_SECRET_FILE", "cluster.secret")
	t.Setenv("SKIFF_INSECURE", "true")
	c, err := ConfigFromEnv()
	require.NoError(t, err)
	if o := c.Options; !o.Insecure || o.TLS == nil || o.TLS.SecretFile != "cluster.secret" {
		t.Errorf("got Insecure %t and TLS %+v, want both settings", o.Insecure, o.TLS)
	}
}

func TestWarningRepeatsNoCredential(t *testing.T) {
	defer slog.SetDefault(slog.Default())
	t.Setenv("SKIFF_ADDRESS", "192.0.2.1")
	key := "-----BEGIN PRIVATE KEY-----\n" + strings.Repeat("abcd", 16) + "\n-----END PRIVATE KEY-----"

	for _, test := range []struct{ name, content string }{
		{"SKIFF_SECRET_FILE", secure.NewSecret()},
		{"SKIFF_TLS_KEY", key},
		{"SKIFF_TLS_KEY", base64.StdEncoding.EncodeToString([]byte(key))},
	} {
		var log strings.Builder
		slog.SetDefault(slog.New(slog.NewTextHandler(&log, nil)))
		t.Setenv(test.name, test.content+"\n")

		_, err := ConfigFromEnv()
		require.NoError(t, err)
		if got := log.String(); !strings.Contains(got, test.name) || strings.Contains(got, test.content[40:60]) {
			t.Errorf("got the log %q, want a warning about %s without its value", got, test.name)
		}

		t.Setenv(test.name, "")
	}
}

// A node whose data has roles demands TLS with an error for this field.
func TestMissingSecretNamesTheVariables(t *testing.T) {
	err := withLimitVariables(&skiff.OptionError{Field: "TLS.SecretFile", Reason: "is not set"})
	if got := err.Error(); !strings.Contains(got, "SKIFF_SECRET_FILE") || !strings.Contains(got, "SKIFF_INSECURE") {
		t.Errorf("got %v, want an error that names both variables", err)
	}
}
