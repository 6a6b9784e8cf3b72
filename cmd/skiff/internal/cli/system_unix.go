//go:build unix

package cli

import (
	"os"
	"syscall"
)

// withoutSIGPIPE returns a duplicate of f with a new descriptor. The Go runtime kills a process
// that writes to a broken pipe, but only on descriptors 1 and 2. On other descriptors the write
// returns an error. Ignoring SIGPIPE is not an option, because the children of "watch --exec" would
// inherit that.
func withoutSIGPIPE(f *os.File) *os.File {
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	fd, err := syscall.Dup(int(f.Fd()))
	if err != nil { // for example, f is closed
		return f
	}
	syscall.CloseOnExec(fd)
	return os.NewFile(uintptr(fd), f.Name())
}
