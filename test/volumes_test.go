package test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/skiffdb/skiff/internal/rpc/freeport"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/loopdisk"
	"github.com/skiffdb/skiff/test/process"
)

// singleNode is a process of "skiff serve" without peers.
type singleNode struct {
	t                    *testing.T
	binary, address, log string
	process              *process.Process
}

// serveSingle runs a node until the test ends.
func serveSingle(t *testing.T, dir string) *singleNode {
	t.Helper()
	binary, err := process.Binary()
	require.NoError(t, err)
	addresses, err := freeport.Addresses(1)
	require.NoError(t, err)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)
	p, err := process.Start([]string{binary, "serve", addresses[0], "--dir", dir}, func([]byte) {}, log)
	require.NoError(t, err)
	t.Cleanup(func() {
		p.Signal(syscall.SIGKILL)
		<-p.Done()
		log.Close()
	})
	return &singleNode{t, binary, addresses[0], log.Name(), p}
}

func (n *singleNode) command(args ...string) *exec.Cmd {
	return exec.Command(n.binary, append(args, "--node", n.address)...)
}

// awaitLog waits until a text is in the log this many times. The process must not exit.
func (n *singleNode) awaitLog(text string, times int) {
	n.t.Helper()
	clustertest.Until(n.t, "the log has "+text, func() bool {
		log, err := os.ReadFile(n.log)
		require.NoError(n.t, err)
		select {
		case <-n.process.Done():
			n.t.Fatalf("the process has exited: %v\n%s", n.process.Err(), log)
		default:
		}
		return strings.Count(string(log), text) >= times
	})
}

// mount runs the tool mount, whose last argument is dir. The end of the test unmounts dir.
func mount(t *testing.T, dir string, args ...string) {
	t.Helper()
	require.NoError(t, loopdisk.Run("mount", append(args, dir)...))
	t.Cleanup(func() { syscall.Unmount(dir, syscall.MNT_DETACH) })
}

// A file system shuts down, as after a disk error, and an operator unmounts it for fsck. The
// process must not exit: its successor would serve an empty database from the mount point.
func TestServeWaitsForVolumeThatShutsDown(t *testing.T) {
	for _, system := range []string{"xfs", "ext4"} {
		t.Run(system, func(t *testing.T) {
			loopdisk.Need(t, "mkfs."+system, "xfs_io")
			volume, image := t.TempDir(), filepath.Join(t.TempDir(), "image")
			shell(t, "", `truncate -s 1G "$1"; "mkfs.$2" -q "$1"`, image, system)
			mount(t, volume, "-o", "loop", image)
			n := serveSingle(t, filepath.Join(volume, "data"))
			n.awaitLog("\nready ", 1)
			want(t, n.command("put", "k", "kept"), "")

			require.NoError(t, loopdisk.Run("xfs_io", "-x", "-c", "shutdown", volume))
			// The put stops the node, and lasts until a restart has failed.
			if n.command("put", "k", "refused", "--timeout", "4s").Run() == nil {
				t.Error("a put succeeds after the shutdown")
			}
			n.awaitLog("\nfailed ", 1)
			clustertest.Until(t, "no restart uses the volume", func() bool { return syscall.Unmount(volume, 0) == nil })
			n.awaitLog("the data directory is gone", 1)

			mount(t, volume, "-o", "loop", image)
			n.awaitLog("\nready ", 2)
			want(t, n.command("get", "k"), "kept")
		})
	}
}

// An appliance has a read-only root, whose directories have no fsync, and a volume at /data.
func TestServeBelowReadOnlyRoot(t *testing.T) {
	for system, command := range map[string]string{"squashfs": "mksquashfs tree image", "erofs": "mkfs.erofs image tree"} {
		for _, dir := range []string{"data", "data/skiff"} {
			t.Run(system+"/"+dir, func(t *testing.T) {
				loopdisk.Need(t, strings.Fields(command)[0])
				work, root := t.TempDir(), t.TempDir()
				shell(t, work, "mkdir -p tree/data; "+command)
				mount(t, root, "-t", system, "-o", "loop,ro", filepath.Join(work, "image"))
				mount(t, filepath.Join(root, "data"), "--bind", t.TempDir())
				n := serveSingle(t, filepath.Join(root, dir))
				n.awaitLog("\nready ", 1)
				want(t, n.command("put", "k", "v"), "")
			})
		}
	}
}
