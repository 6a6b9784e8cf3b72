package node_test

import (
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// Each of these commands fails before it connects or listens.
func TestNoErrorRepeatsACredential(t *testing.T) {
	testmode.OnlyFull(t)
	t.Parallel()
	_, pair, err := secure.NewAuthority("test", time.Hour)
	require.NoError(t, err)
	bare := rand.Text() + rand.Text()
	config := filepath.Join(t.TempDir(), "config")

	for credential, part := range map[string]string{
		"skiff-secret-" + bare:                  bare[:26],
		"skiff-token-" + bare[:32] + "-" + bare: bare[26:],
		bare:                                    bare[:26],
		string(pair.Key):                        strings.Split(string(pair.Key), "\n")[2],
	} {
		check := func(source, message string) {
			if !strings.Contains(message, "skiff: ") && !strings.Contains(message, `"error"`) || strings.Contains(message, part) {
				t.Errorf("%s: got %q, want an error without the credential", source, message)
			}
		}
		get := func(c *clitest.CLI, flags ...string) string {
			return c.Run(t, append([]string{"get", "k"}, flags...)...).Stderr
		}

		for _, flag := range []string{"--token-file", "--secret-file", "--config", "--timeout", "--consistency", "-o"} {
			check(flag, get(clitest.On("127.0.0.1:1"), flag, credential))
		}
		check("JSON", get(clitest.On("127.0.0.1:1"), "-o", "json", "--config", credential))

		for _, variable := range []string{"SKIFF_SECRET_FILE", "SKIFF_CONFIG", "SKIFF_TIMEOUT", "SKIFF_TLS_ALLOW_PLAIN"} {
			c := clitest.On("127.0.0.1:1")
			c.Getenv[variable] = credential
			check(variable, get(c))
		}

		for _, format := range []string{"%s", `{"secret_file": %q}`, `{"timeout": %q}`, `{%q: 1}`} {
			clitest.Write(t, config, fmt.Sprintf(format, credential))
			check("config "+format, get(clitest.On("127.0.0.1:1"), "--config", config, "--tls-ca", "missing.pem"))
		}

		_, err := skiff.New(credential, skiff.Options{InMemory: true})
		check("an address", fmt.Sprint(err))
	}
}
