//go:build !wasm

package address

import "syscall"

// maxUnixPath is the length of the longest socket path that fits into the kernel's buffer with its
// final NUL byte.
const maxUnixPath = len(syscall.RawSockaddrUnix{}.Path) - 1
