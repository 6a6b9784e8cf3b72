//go:build amd64 || arm64

package life_test

import (
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"testing"
	"unsafe"

	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/util"
	"golang.org/x/sys/unix"

	"github.com/skiffdb/skiff"
	"github.com/skiffdb/skiff/internal/testing/clustertest"
	"github.com/skiffdb/skiff/internal/testing/require"
	"github.com/skiffdb/skiff/internal/testing/testmode"
)

// A node runs and restarts in a sandbox that refuses all optional system calls.
func TestWithoutOptionalSystemCalls(t *testing.T) {
	testmode.OnlyFull(t)
	const variable = "SKIFF_TEST_REFUSE_WITH"
	if errno, err := strconv.Atoi(os.Getenv(variable)); err == nil {
		refuse(t, unix.Errno(errno), unix.SYS_FALLOCATE, unix.SYS_SYNC_FILE_RANGE, unix.SYS_STATFS)
		dir, address := t.TempDir(), clustertest.FreeAddresses(t, 1)[0]
		loadAndCompact(t, address, dir)
		loadAndCompact(t, address, dir)
		return
	}
	t.Parallel()
	for _, errno := range []unix.Errno{unix.ENOSYS, unix.EPERM} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), fmt.Sprintf("%s=%d", variable, errno))
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Errorf("%v: %v\n%s", errno, err, out)
		}
	}
}

func loadAndCompact(t *testing.T, address, dir string) {
	o := skiff.Options{
		Dir:          dir,
		StateOptions: &opt.Options{WriteBuffer: 1 << 20},
	}
	node, err := skiff.New(address, o)
	require.NoError(t, err)
	require.NoError(t, node.Start(t.Context()))
	defer func() { require.NoError(t, node.Stop(t.Context())) }()
	value := make([]byte, 256<<10)
	for i := range 12 {
		_, _ = rand.Read(value) // never fails
		if err := node.DB().Put([]byte{byte(i)}, value, nil); err != nil {
			t.Error(err)
		}
	}
	if err := node.DB().CompactRange(util.Range{}); err != nil {
		t.Error(err)
	}
}

// refuse makes system calls of this process fail, by a seccomp filter.
func refuse(t *testing.T, errno unix.Errno, calls ...uint32) {
	filter := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}} // the call's number
	for _, call := range calls {
		filter = append(filter,
			unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: call, Jf: 1},
			unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(errno)})
	}
	filter = append(filter, unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW})
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		t.Skipf("no seccomp: %v", err)
	}
	if _, _, err := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, unix.SECCOMP_FILTER_FLAG_TSYNC,
		uintptr(unsafe.Pointer(&program))); err != 0 {
		t.Skipf("no seccomp: %v", err)
	}
}
