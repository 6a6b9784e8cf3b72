package test

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
)

// source returns a file of the repository.
func source(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", name))
	require.NoError(t, err)
	return string(text)
}

// block returns the code block of a page that contains a text.
func block(t *testing.T, page, text string) string {
	t.Helper()
	for _, m := range regexp.MustCompile("(?sm)^```[a-z]+\n(.*?)^```").FindAllStringSubmatch(source(t, page), -1) {
		if strings.Contains(m[1], text) {
			return m[1]
		}
	}
	t.Fatalf("%s has no code block with %q", page, text)
	return ""
}

// With the unit enabled, as systemd loads it: the boot does not wait for a quorum, the node stops
// gracefully at shutdown, and restarts stay below the default limit of five in 10 s.
func TestSystemdOrdering(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("systemd-analyze"); err != nil {
		t.Skip(err)
	}

	dir := t.TempDir()
	wants := filepath.Join(dir, "multi-user.target.wants")
	unit := strings.ReplaceAll(source(t, "deploy/skiff.service"), "/usr/local/bin/skiff", "/bin/true")
	require.NoError(t, errors.Join(os.WriteFile(filepath.Join(dir, "skiff.service"), []byte(unit), 0o600),
		os.Mkdir(wants, 0o700), os.Symlink("../skiff.service", filepath.Join(wants, "skiff.service"))))

	verify := exec.Command("systemd-analyze", "verify", "--man=no", "multi-user.target", "skiff.service")
	verify.Dir, verify.Env = dir, append(os.Environ(), "SYSTEMD_UNIT_PATH="+dir+":", "SYSTEMD_LOG_LEVEL=debug")
	out, err := verify.Output() // at debug level, dumps both units; unrelated units may be invalid
	_, dump, _ := strings.Cut(string(out), "Unit skiff.service:")

	for _, line := range []string{
		"WantedBy: multi-user.target", "TimeoutStartSec: infinity", "RestartSec: 5s",
		"After: basic.target", "Requires: sysinit.target", "Conflicts: shutdown.target", "Before: shutdown.target",
	} {
		if !strings.Contains(dump, line) {
			t.Fatalf("the unit lacks %q: %v\n%s", line, err, out)
		}
	}
	if strings.Contains(dump, "Before: multi-user.target") {
		t.Error("multi-user.target waits for the node")
	}
}

// After the installation steps, the user of the unit can read each TLS file, and others cannot read the key.
func TestSystemdUserReadsItsKey(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can give files to another user")
	}
	binary, err := process.Binary()
	work := t.TempDir()
	if err := errors.Join(err, os.Chmod(work, 0o755), os.Chmod(filepath.Dir(work), 0o755)); err != nil { //nolint:gosec // as /etc is
		t.Fatal(err)
	}
	const user, other = 65532, 65531
	local := strings.NewReplacer("/etc/skiff", work+"/etc", "-o skiff", "-o "+strconv.Itoa(user))
	script := `umask 077; "$0" secret >cluster.secret; touch env` + "\n"
	for line := range strings.Lines(block(t, "docs/deployment.md", "useradd")) {
		if strings.Contains(line, "/etc/skiff") {
			script += local.Replace(line)
		}
	}
	install := exec.Command("sh", "-ec", script, binary)
	install.Dir = t.TempDir()
	want(t, install, "")

	env := local.Replace(block(t, "docs/deployment.md", "SKIFF_ADDRESS="))
	readAs := func(uid uint32, files string) error {
		cat := exec.Command("sh", "-uc", env+"cat "+files)
		cat.Dir, cat.SysProcAttr = work, &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: uid, Gid: uid}}
		return cat.Run()
	}
	if err := readAs(user, "$SKIFF_SECRET_FILE"); err != nil {
		t.Errorf("the user skiff cannot read its files: %v", err)
	}
	if readAs(other, "$SKIFF_SECRET_FILE") == nil {
		t.Error("another user can read the secret")
	}
}

// start runs a node, and stops it at the end of the test.
func start(t *testing.T, cmd *exec.Cmd) (stop func()) {
	t.Helper()
	var log strings.Builder
	cmd.Stderr = &log
	require.NoError(t, cmd.Start())
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		err := errors.Join(cmd.Process.Signal(syscall.SIGTERM), cmd.Wait())
		if err != nil || t.Failed() {
			t.Errorf("%v\n%s", err, log.String())
		}
	}
	t.Cleanup(stop)
	return stop
}

// want runs a command that has to succeed, with this text in its output.
func want(t *testing.T, cmd *exec.Cmd, text string) {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil || !strings.Contains(string(out), text) {
		t.Fatalf("%s: %v, want success and %q in:\n%s", cmd, err, text, out)
	}
}

// image is the root directory that the Dockerfile builds, and the settings for its processes.
type image struct {
	root, dir string
	env       []string
	uid, gid  uint32
}

// build follows the Dockerfile, with a static binary for this machine.
func build(t *testing.T) *image {
	t.Helper()
	file, err := os.ReadFile("../Dockerfile")
	require.NoError(t, err)
	i := &image{root: t.TempDir()}
	for line := range strings.Lines(string(file)) {
		words := strings.Fields(line)
		if len(words) == 0 || words[0] == "#" {
			continue
		}
		switch instruction := words[0]; instruction {
		case "FROM", "ARG", "ENTRYPOINT":
			if instruction == "FROM" && words[1] != "scratch" {
				t.Errorf("got %s, want FROM scratch", line)
			}
		case "COPY":
			i.copy(t, words[1], words[2])
		case "ENV":
			i.env = append(i.env, words[1])
		case "USER":
			ids := strings.Split(words[1], ":")
			uid, err1 := strconv.ParseUint(ids[0], 10, 32)
			gid, err2 := strconv.ParseUint(ids[1], 10, 32)
			require.NoError(t, errors.Join(err1, err2))
			i.uid, i.gid = uint32(uid), uint32(gid)
		case "WORKDIR": // owned by the preceding USER
			i.dir = words[1]
			require.NoError(t, errors.Join(os.MkdirAll(i.root+i.dir, 0o755), os.Chown(i.root+i.dir, int(i.uid), int(i.gid))))
		default:
			t.Fatalf("this test does not know %s", instruction)
		}
	}
	return i
}

// copy emulates copying the output of scripts/release into the image. The image only needs the
// binary.
func (i *image) copy(t *testing.T, from, to string) {
	t.Helper()
	if from != "dist/linux-${TARGETARCH}/skiff" {
		return
	}
	require.NoError(t, process.Build("..", "./cmd/skiff", i.root+to, "-trimpath", "-buildvcs=false"))
}

// command returns a command that runs inside the image, as the image's user.
func (i *image) command(args ...string) *exec.Cmd {
	cmd := exec.Command("/usr/local/bin/skiff", args...)
	cmd.Dir, cmd.Env = i.dir, i.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Chroot: i.root, Credential: &syscall.Credential{Uid: i.uid, Gid: i.gid}}
	return cmd
}

// The image contains everything that the command needs, and deploy/kubernetes.yaml runs it as the
// image's user. That user can also open a volume that a pod wrote as root, once the kubelet has
// assigned the volume to the pod's fsGroup.
func TestImage(t *testing.T) {
	if os.Getuid() != 0 {
		t.Skip("only root can change the root directory")
	}
	t.Setenv("CGO_ENABLED", "0")
	i := build(t)
	want(t, i.command("version"), "skiff ")
	demo := i.command("demo")
	demo.Stdin = strings.NewReader("put k v\nexpect v get k\n")
	want(t, demo, "")

	_, _, set := template(t)
	context := set.Spec.Template.Spec.SecurityContext
	if int64(i.uid) != *context.RunAsUser || int64(i.gid) != *context.RunAsGroup || !*context.RunAsNonRoot {
		t.Errorf("the image runs as %d:%d, and the pod is %v", i.uid, i.gid, context)
	}

	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	serve := []string{"serve", addresses[0], "--dir", "/data/skiff"}
	put := []string{"put", "k", "v", "--node", addresses[0]}
	get := []string{"get", "k", "--node", addresses[0]}

	volume := i.root + "/data"
	require.NoError(t, errors.Join(os.Chown(volume, 0, 0)))
	root := *i
	root.uid, root.gid = 0, 0
	stop := start(t, root.command(serve...))
	want(t, root.command(put...), "")
	stop()

	giveToGroup(t, volume, int(*context.FSGroup))
	stop = start(t, i.command(serve...))
	want(t, i.command(get...), "v")
	want(t, i.command(put...), "")
	stop()
}

// giveToGroup changes a volume as the kubelet does before it starts a pod with an fsGroup.
func giveToGroup(t *testing.T, volume string, group int) {
	t.Helper()
	err := filepath.WalkDir(volume, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := entry.Info()
		if err != nil {
			return err
		}
		mode := info.Mode() | 0o660
		if entry.IsDir() {
			mode |= 0o110 | fs.ModeSetgid
		}
		return errors.Join(os.Lchown(path, -1, group), os.Chmod(path, mode))
	})
	require.NoError(t, err)
}
