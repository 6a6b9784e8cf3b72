package leveldb

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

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
