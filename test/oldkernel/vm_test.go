package oldkernel

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/test/process"
)

var kernelFlag = flag.String("oldkernel.dir", "", "the unpacked Debian package linux-image-6.1.0-*-cloud-amd64; empty skips the tests")

const (
	writes      = 150             // per task
	diskSize    = 1 << 30         // bytes, in a sparse file
	bootTimeout = 6 * time.Minute // a boot takes seconds on an idle machine
)

func needKernel(t *testing.T) {
	t.Helper()
	if *kernelFlag == "" {
		t.Skip("needs -oldkernel.dir; see scripts/deep old_kernel")
	}
}

// kernelFile returns the one file of the kernel's package that matches a pattern.
func kernelFile(t *testing.T, pattern string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(*kernelFlag, pattern))
	require.NoError(t, err)
	if len(paths) != 1 {
		t.Fatalf("%s has %d files that match %s, want 1", *kernelFlag, len(paths), pattern)
	}
	return paths[0]
}

// buildInitramfs returns the path of an archive with the guest, and with the modules for XFS.
func buildInitramfs(t *testing.T, buildGuest func(path string) error) string {
	t.Helper()
	t.Setenv("CGO_ENABLED", "0") // the VM has no C library
	t.Setenv("GOARCH", "amd64")
	dir := t.TempDir()
	require.NoError(t, buildGuest(filepath.Join(dir, "init")))
	names := []string{"init"}
	for _, module := range []string{"lib/libcrc32c.ko", "fs/xfs/xfs.ko"} {
		image, err := os.ReadFile(kernelFile(t, "lib/modules/*/kernel/"+module))
		require.NoError(t, err)
		name := filepath.Base(module)
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), image, 0o600))
		names = append(names, name)
	}
	cpio := exec.Command("cpio", "--create", "--format=newc", "--file=initramfs")
	cpio.Dir = dir
	cpio.Stdin = strings.NewReader(strings.Join(names, "\n"))
	output(t, cpio)
	return filepath.Join(dir, "initramfs")
}

func buildCurrentGuest(path string) error { return process.Build(".", "./guest", path, "-trimpath") }

// fileSystem says how a VM's disk is formatted and mounted.
type fileSystem struct {
	kind            string // "ext4" or "xfs"
	features        string // of ext4
	inodeSize       int    // of ext4, in bytes; 0 means 256
	options         string // of the mount
	externalJournal bool
}

// vm is a machine whose disks last from one boot to the next.
type vm struct {
	t         *testing.T
	initramfs string
	system    fileSystem
	disks     []string // the file system, and then its external journal, if any
}

func newVM(t *testing.T, initramfs string, system fileSystem) *vm {
	t.Helper()
	m := &vm{t: t, initramfs: initramfs, system: system}
	mkfs := exec.Command("mkfs."+system.kind, "-q", m.addDisk())
	if system.kind == "ext4" {
		// A lazy initialization would flush the disk in the background.
		mkfs.Args = append(mkfs.Args, "-b", "4096", "-E", "lazy_itable_init=0",
			"-O", system.features, "-I", strconv.Itoa(cmp.Or(system.inodeSize, 256)))
	}
	output(t, mkfs)
	if system.externalJournal {
		m.addJournal()
	}
	return m
}

func (m *vm) addDisk() (path string) {
	path = filepath.Join(m.t.TempDir(), "disk")
	require.NoError(m.t, os.WriteFile(path, nil, 0o600))
	require.NoError(m.t, os.Truncate(path, diskSize))
	m.disks = append(m.disks, path)
	return path
}

// addJournal gives an ext4 a journal on a second disk. mkfs would need a block device for that.
func (m *vm) addJournal() {
	const uuid = "00000000-0000-4000-8000-000000000001"
	const userCountOffset = 4096 + 0x40 // s_nr_users in the journal's superblock, which is block 1
	path := m.addDisk()
	output(m.t, exec.Command("mkfs.ext4", "-q", "-b", "4096", "-O", "journal_dev", "-U", uuid, path, "32m"))
	journal, err := os.OpenFile(path, os.O_WRONLY, 0)
	require.NoError(m.t, err)
	_, err = journal.WriteAt(binary.BigEndian.AppendUint32(nil, 1), userCountOffset)
	require.NoError(m.t, errors.Join(err, journal.Close()))
	debugfs := exec.Command("debugfs", "-w", "-f", "-", m.disks[0])
	debugfs.Stdin = strings.NewReader("feature has_journal\nset_super_value journal_uuid " + uuid + "\n")
	output(m.t, debugfs)
	m.system.options = "journal_path=/dev/nvme0n2"
}

// checkFileSystem runs e2fsck, as a boot does after a crash. Without a journal, the bitmaps on disk
// are stale until then.
func (m *vm) checkFileSystem() {
	m.t.Helper()
	const repaired = 1 // an exit code
	e2fsck := exec.Command("e2fsck", "-fy", m.disks[0])
	if out, err := e2fsck.CombinedOutput(); err != nil && e2fsck.ProcessState.ExitCode() != repaired {
		m.t.Fatalf("%s: %v: %q", e2fsck, err, out)
	}
}

var resultLine = regexp.MustCompile(`RESULT (\d+)\r?\n`)

// run boots the VM for one task of the guest, and returns its count. The boot ends with a reset.
func (m *vm) run(task string, flags ...string) int {
	m.t.Helper()
	ctx, cancel := context.WithTimeout(m.t.Context(), bootTimeout)
	defer cancel()

	guestFlags := fmt.Sprintf("-task=%s -writes=%d -system=%s -options=%s %s",
		task, writes, m.system.kind, m.system.options, strings.Join(flags, " "))
	qemu := exec.CommandContext(ctx, "qemu-system-x86_64", "-m", "768", "-nographic", "-no-reboot", "-nic", "none",
		"-kernel", kernelFile(m.t, "boot/vmlinuz-*"), "-initrd", m.initramfs, "-device", "nvme,serial=1",
		"-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check -- "+guestFlags)
	for i, path := range m.disks {
		qemu.Args = append(qemu.Args,
			"-drive", fmt.Sprintf("file=%s,format=raw,if=none,id=disk%d", strings.ReplaceAll(path, ",", ",,"), i),
			"-device", fmt.Sprintf("nvme-ns,drive=disk%d", i))
	}

	console := output(m.t, qemu)
	match := resultLine.FindStringSubmatch(console)
	if match == nil {
		m.t.Fatalf("the task %s has no result; the console: %q", task, console)
	}
	n, err := strconv.Atoi(match[1])
	require.NoError(m.t, err)
	m.t.Logf("%s: %d of %d", task, n, writes)
	return n
}

func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %q", cmd, err, out)
	}
	return string(out)
}
