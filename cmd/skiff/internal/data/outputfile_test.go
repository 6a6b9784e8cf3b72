//go:build unix

package data_test

import (
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/cmd/skiff/internal/cli"
	"github.com/skiffdb/skiff/cmd/skiff/internal/clitest"
	"github.com/skiffdb/skiff/internal/testing/require"
)

// TestDumpIntoExistingFiles checks which attributes of a file are preserved when a dump replaces
// it.
func TestDumpIntoExistingFiles(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	want, dir := c.OK(t, "dump"), t.TempDir()

	file, link := filepath.Join(dir, "elsewhere", "backup"), filepath.Join(dir, "link")
	require.NoError(t, os.Mkdir(filepath.Dir(file), 0o700))
	for target, name := range map[string]string{"elsewhere/backup": link, "link": link + "2"} {
		require.NoError(t, os.Symlink(target, name))
	}

	check := func(what string, mode fs.FileMode) {
		t.Helper()
		content, err := os.ReadFile(file)
		if err != nil || string(content) != want {
			t.Errorf("%s: the file has %q, %v; want %q", what, content, err, want)
		}
		if info, err := os.Stat(file); err != nil || info.Mode() != mode {
			t.Errorf("%s: %v, %v; want mode %v", what, info, err, mode)
		}
		for _, l := range []string{link, link + "2"} {
			if _, err := os.Readlink(l); err != nil {
				t.Errorf("%s: %v; want the symbolic link to remain", what, err)
			}
		}
	}

	c.OK(t, "dump", link+"2")
	check("through links to nothing", 0o600)

	for _, mode := range []fs.FileMode{0o644, 0o640} {
		clitest.Write(t, file, "old")
		require.NoError(t, os.Chmod(file, mode))
		c.OK(t, "dump", link+"2")
		check("through links to a file", mode)
	}

	if os.Geteuid() == 0 {
		require.NoError(t, os.Chown(file, 1234, 2345))
		c.OK(t, "dump", file)
		info, err := os.Stat(file)
		if stat := info.Sys().(*syscall.Stat_t); err != nil || stat.Uid != 1234 || stat.Gid != 2345 {
			t.Errorf("the owner is %d:%d, %v; want 1234:2345", stat.Uid, stat.Gid, err)
		}
	}

	if r := c.Run(t, "dump", dir); r.Code != 1 || !strings.Contains(r.Stderr, "is a directory") {
		t.Errorf("got %+v, want exit code 1 and %q in stderr", r, "is a directory")
	}
	missing := filepath.Join(dir, "missing", "dump")
	if r := c.Run(t, "dump", missing); r.Code != 1 || !strings.Contains(r.Stderr, missing+": no such file") {
		t.Errorf("got %+v, want exit code 1 and %q in stderr", r, missing+": no such file")
	}
}

// TestDumpIntoPipe checks that a non-regular file is written to, not replaced.
func TestDumpIntoPipe(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	want, pipe := c.OK(t, "dump"), filepath.Join(t.TempDir(), "pipe")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	got := make(chan string)
	go func() {
		content, _ := os.ReadFile(pipe)
		got <- string(content)
	}()
	c.OK(t, "dump", pipe)
	if text := <-got; text != want {
		t.Errorf("got %q, want %q", text, want)
	}
	if info, err := os.Lstat(pipe); err != nil || info.Mode().Type() != fs.ModeNamedPipe {
		t.Errorf("after the dump, the pipe is %v, %v; want a named pipe", info, err)
	}
}

// TestDumpIntoStdout names standard output by a path, as scripts do. Standard output is a file that
// already has content.
func TestDumpIntoStdout(t *testing.T) {
	t.Parallel()
	c := clitest.Single(t)
	c.OK(t, "put", "k", "v")
	want := "begin\n" + c.OK(t, "dump")

	dir := t.TempDir()
	link := filepath.Join(dir, "stdout") // stands in for /dev/stdout, which a bug must not replace
	require.NoError(t, os.Symlink("/proc/self/fd/1", link))
	if _, err := os.Stat(link); err != nil {
		t.Skip("there is no /proc/self/fd")
	}

	out, err := os.Create(filepath.Join(dir, "out"))
	require.NoError(t, err)
	defer out.Close()
	if _, err := io.WriteString(out, "begin\n"); err != nil {
		t.Fatal(err)
	}

	dump := clitest.StartProcess(t, func(cmd *exec.Cmd) { cmd.Stdout = out }, "dump", link, "--node", c.Getenv["SKIFF_NODES"])
	if err := clitest.SignalAndWait(t, dump); err != nil {
		t.Error(err)
	}

	if got, err := os.ReadFile(out.Name()); err != nil || string(got) != want {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
	if _, err := os.Readlink(link); err != nil {
		t.Error(err)
	}
}

// TestKeysStayPrivate checks the modes of certificates and keys that replace existing files.
func TestKeysStayPrivate(t *testing.T) {
	dir := t.TempDir()
	c := &clitest.CLI{}
	mode := func(name string) fs.FileMode {
		info, err := os.Stat(filepath.Join(dir, name))
		require.NoError(t, err)
		return info.Mode()
	}
	for _, want := range []fs.FileMode{0o644, 0o664} {
		c.OK(t, "cert", "ca", "--dir", dir, "--replace")
		if cert, key := mode("ca.pem"), mode("ca-key.pem"); cert != want || key != 0o600 {
			t.Errorf("modes %v and %v, want %v and -rw-------", cert, key, want)
		}
		for _, name := range []string{"ca.pem", "ca-key.pem"} {
			require.NoError(t, os.Chmod(filepath.Join(dir, name), 0o664))
		}
	}
}

// TestMakePrivate checks the mode of the file to which a shell redirects "skiff access token".
func TestMakePrivate(t *testing.T) {
	f, err := os.OpenFile(filepath.Join(t.TempDir(), "token"), os.O_CREATE|os.O_WRONLY, 0o644)
	require.NoError(t, err)
	defer f.Close()
	require.NoError(t, f.Chmod(0o644)) // whatever the umask
	require.NoError(t, cli.MakePrivate(f))
	if info, err := f.Stat(); err != nil || info.Mode() != 0o600 {
		t.Errorf("the file is %v, %v; want mode 0600", info, err)
	}
	if err := cli.MakePrivate(io.Discard); err != nil {
		t.Error(err)
	}
}
