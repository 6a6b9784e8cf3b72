package loopdisk

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/skiffdb/skiff/test/sandbox"
)

// FileSystem is a file system of the kernel.
type FileSystem struct {
	Name        string
	mkfsFlags   []string
	atomicWrite int // the bytes that it expects a disk to write atomically
}

// The file systems that a [Rack] can have.
var (
	Ext4  = FileSystem{"ext4", []string{"-qF", "-b", "4096", "-E", "nodiscard"}, sectorSize}
	XFS   = FileSystem{"xfs", []string{"-qfK"}, sectorSize}
	Btrfs = FileSystem{"btrfs", []string{"-qfK"}, blockSize} // its superblocks fill a block
)

// Need skips the test unless it can use loop devices, and has these tools. It must run in a
// [sandbox], which removes its mounts and loop devices however it exits.
func Need(t testing.TB, tools ...string) {
	t.Helper()
	if !sandbox.Active() {
		t.Skip("needs root, and a private mount namespace")
	}
	for _, device := range []string{"/dev/loop-control", "/dev/fuse"} {
		if _, err := os.Stat(device); err != nil {
			t.Skip(err)
		}
	}
	for _, tool := range tools {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(err)
		}
	}
}

// Run runs a tool, such as mount. Its error has the tool's output.
func Run(tool string, args ...string) error {
	cmd := exec.Command(tool, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(out))
	}
	return nil
}
