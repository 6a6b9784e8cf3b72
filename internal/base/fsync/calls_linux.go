package fsync

import (
	"cmp"
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// touch sets the timestamps of f to the current time. That dirties the inode even if they stay the
// same. It ignores errors: a process that may not write f, such as the parent of a data directory,
// has nothing to sync there, and the sync that follows reports a failed disk.
func touch(f OSFile) {
	_ = withDescriptor(f, func(fd int) error {
		// This is futimens. unix.Futimes would need /proc.
		_, _, _ = unix.Syscall6(unix.SYS_UTIMENSAT, uintptr(fd), 0, 0, 0, 0, 0)
		return nil
	})
}

// fdatasync makes the content and the size of f durable, but not its timestamps.
func fdatasync(f OSFile) error {
	for {
		err := withDescriptor(f, unix.Fdatasync)
		if err == nil {
			return nil
		}
		if !errors.Is(err, unix.EINTR) {
			return &os.PathError{Op: "sync", Path: f.Name(), Err: err}
		}
	}
}

// withDescriptor calls use with the descriptor of f, which stays open during the call.
func withDescriptor(f OSFile, use func(fd int) error) error {
	conn, err := f.SyscallConn()
	if err != nil {
		return err
	}

	var useErr error
	err = conn.Control(func(fd uintptr) { useErr = use(int(fd)) })
	return cmp.Or(err, useErr)
}
