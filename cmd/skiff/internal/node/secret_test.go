package node_test

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/cmd/skiff/internal/node"
	"github.com/skiffdb/skiff/internal/rpc/secure"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

func TestSecretMakesItsFilePrivate(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("files have no mode")
	}
	for before, want := range map[os.FileMode]os.FileMode{0o644: 0o600, 0o642: 0o600, 0o640: 0o640, 0o660: 0o660} {
		file, err := os.Create(filepath.Join(t.TempDir(), "cluster.secret"))
		require.NoError(t, err)
		defer file.Close()
		require.NoError(t, file.Chmod(before))

		cmd := node.NewSecretCmd(&cli.Env{Stdout: file})
		require.NoError(t, cmd.RunE(cmd, nil))

		info, err := file.Stat()
		require.NoError(t, err)
		if _, err := secure.LoadSecrets(file.Name()); err != nil || info.Mode().Perm() != want {
			t.Errorf("%v: got %v and the mode %v, want a secret with the mode %v", before, err, info.Mode(), want)
		}
	}
}

func TestSecretIsAppendedOnANewLine(t *testing.T) {
	t.Parallel()
	name := filepath.Join(t.TempDir(), "cluster.secret")
	clitest.Write(t, name, secure.NewSecret())
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	defer file.Close()

	cmd := node.NewSecretCmd(&cli.Env{Stdout: file})
	require.NoError(t, cmd.RunE(cmd, nil))

	if all, err := secure.LoadSecrets(name); len(all) != 2 {
		t.Errorf("got %d secrets and %v, want 2", len(all), err)
	}
}

func TestCredentialsFromASecret(t *testing.T) {
	t.Parallel()
	dir, address := t.TempDir(), clustertest.FreeAddresses(t, 1)[0]
	c := clitest.On(address)
	in := func(name string) string { return filepath.Join(dir, name) }
	run := func(line string) clitest.Result {
		args := strings.Fields(line) // before DIR is replaced, because dir may contain spaces
		for i, arg := range args {
			if rest, isPath := strings.CutPrefix(arg, "DIR"); isPath {
				args[i] = dir + rest
			}
		}
		return c.Run(t, args...)
	}

	clitest.Write(t, in("secret"), c.OK(t, "secret"))
	clitest.Write(t, in("config"), `{"secret_file": "`+filepath.ToSlash(in("secret"))+`"}`)
	clitest.StartNode(t, address, skiff.Options{InMemory: true, TLS: &skiff.TLS{SecretFile: in("secret")}})
	c.OK(t, "access", "grant", "app", "--write", "k", "--config", in("config"))
	clitest.Write(t, in("token"), c.OK(t, "access", "token", "app", "--secret-file", in("secret")))
	c.OK(t, "cert", "client", "app", "--dir", dir, "--secret-file", in("secret"))

	token := strings.TrimSpace(c.OK(t, "access", "token", "app", "--secret-file", in("secret")))
	clitest.Write(t, in("quoted"), `"`+token+`"`)
	clitest.Write(t, in("other"), c.OK(t, "secret"))

	const certificate = "--tls-cert DIR/app.pem --tls-key DIR/app-key.pem"
	for line, wantErr := range map[string]string{
		"put k v --token-file DIR/token":                           "",
		"put k v --tls-ca DIR/secret-ca.pem " + certificate:        "",
		"put k v --token-file DIR/token --secret-file DIR/other":   "",
		"put k v --token-file DIR/quoted":                          "is damaged",
		"put k v --token-file " + token:                            "it takes the name of a file",
		"put k v --tls-ca DIR/secret-ca.pem":                       "--token-file (SKIFF_TOKEN) is missing",
		"put k v --token-file DIR/secret":                          "pass its file as --secret-file",
		"put k v --secret-file DIR/token":                          "--token-file",
		"put k v --secret-file DIR/secret " + certificate:          "use only one kind",
		"cert node db-1 --dir DIR --secret-file DIR/secret":        "needs no certificate",
		"cert client secret-ca --dir DIR --secret-file DIR/secret": "choose another name",
	} {
		r := run(line)
		if (r.Code == 0) != (wantErr == "") || !strings.Contains(r.Stderr, wantErr) || strings.Contains(r.Stderr, token) {
			t.Errorf("%s: got %+v, want the error %q", line, r, wantErr)
		}
	}
}
