package netlab

import (
	"fmt"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

// On calls open in the host's namespace. Sockets that open creates belong to the host, and can be
// used from any goroutine. open must not create sockets in other goroutines.
func (h *Host) On(open func() error) error {
	if h.number == Outside {
		return open()
	}
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so the thread exits with this goroutine
		err := enter(namespaceDir + h.namespace)
		if err == nil {
			err = open()
		}
		result <- err
	}()
	return <-result
}

// enter moves the current thread into a namespace.
func enter(path string) error {
	namespace, err := os.Open(path)
	if err != nil {
		return err
	}
	defer func() { _ = namespace.Close() }() // read-only
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return fmt.Errorf("enter %s: %w", path, err)
	}
	return nil
}
