package sites_test

import (
	"context"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/syndtr/goleveldb/leveldb"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// tokenMirror runs "skiff mirror" with a token file, from a node with a secret to a directory.
type tokenMirror struct {
	t                            *testing.T
	source                       *clustertest.Cluster
	secretFile, tokenFile, toDir string
}

// withTokenMirrors runs a test for a continuous and for a periodic mirror.
func withTokenMirrors(t *testing.T, test func(t *testing.T, m *tokenMirror, flags []string)) {
	t.Parallel()
	for name, flags := range map[string][]string{"continuous": nil, "periodic": {"--every", "20s"}} {
		t.Run(name, func(t *testing.T) {
			clustertest.Bubble(t, func(t *testing.T) {
				dir := t.TempDir()
				m := &tokenMirror{
					t:          t,
					secretFile: filepath.Join(dir, "secret"),
					tokenFile:  filepath.Join(dir, "token"),
					toDir:      filepath.Join(dir, "copy"),
				}
				clitest.Write(t, m.secretFile, secure.NewSecret())
				security := &skiff.TLS{SecretFile: m.secretFile}
				m.source = clustertest.Prepare(t, 1, func(o *skiff.Options) { o.TLS = security })
				m.source.StartAll()

				clustertest.GrantAllKeys(t, m.db())
				m.issueToken()
				test(t, m, flags)
			})
		})
	}
}

func (m *tokenMirror) db() *skiff.DB { return m.source.Node(0).DB() }

func (m *tokenMirror) issueToken() {
	token, err := m.db().Cluster().NewToken(m.t.Context(), "app")
	require.NoError(m.t, err)
	clitest.Write(m.t, m.tokenFile, token)
}

func (m *tokenMirror) revokeTokens() {
	require.NoError(m.t, m.db().Cluster().RevokeTokens(m.t.Context(), "app"))
}

// start runs the command in the background, and interrupts it after six minutes.
func (m *tokenMirror) start(flags []string) <-chan clitest.Result {
	args := []string{"mirror", "--from", m.source.Addrs[0], "--from-token-file", m.tokenFile, "--to-dir", m.toDir}
	network := skiff.DialOptions{Transport: m.source.Net.Host("cli")}

	result := make(chan clitest.Result, 1)
	go func() {
		ctx, cancel := context.WithTimeout(m.t.Context(), 6*time.Minute)
		defer cancel()
		result <- clitest.RunOn(ctx, network, nil, append(args, flags...)...)
	}()
	return result
}

func TestMirrorWaitsForANewToken(t *testing.T) {
	testmode.OnlyFull(t)
	withTokenMirrors(t, func(t *testing.T, m *tokenMirror, flags []string) {
		result := m.start(flags)
		for _, step := range []func(){
			m.revokeTokens,
			func() { clitest.Write(t, m.secretFile, secure.NewSecret()) },
			func() { clitest.Write(t, m.tokenFile, "") }, // as by a shell's redirection
			m.issueToken,
		} {
			time.Sleep(45 * time.Second)
			step()
		}
		clustertest.MustPut(t, m.db(), "k", "v")

		if r := <-result; r.Code != 0 || !strings.Contains(r.Stderr, "revoked") {
			t.Fatalf("got %+v, want exit code 0, and a report of the revoked token", r)
		}
		target, err := leveldb.OpenFile(m.toDir, nil)
		require.NoError(t, err)
		defer target.Close()
		if got, err := target.Get([]byte("k"), nil); string(got) != "v" {
			t.Errorf("the copy: got %q and %v, want v", got, err)
		}
	})
}

func TestMirrorExitsIfItsFirstTokenIsRefused(t *testing.T) {
	withTokenMirrors(t, func(t *testing.T, m *tokenMirror, flags []string) {
		m.revokeTokens()
		if r := <-m.start(flags); r.Code != 9 {
			t.Errorf("got %+v, want exit code 9", r)
		}
	})
}

func TestMirrorExitsIfItLosesItsPermission(t *testing.T) {
	withTokenMirrors(t, func(t *testing.T, m *tokenMirror, flags []string) {
		result := m.start(flags)
		time.Sleep(45 * time.Second)
		require.NoError(t, m.db().Cluster().Revoke(t.Context(), "app", skiff.Rights{Read: clustertest.Prefixes("")}))

		if r := <-result; r.Code != 9 {
			t.Errorf("got %+v, want exit code 9", r)
		}
	})
}
