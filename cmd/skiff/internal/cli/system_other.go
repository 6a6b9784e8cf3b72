//go:build !unix

package cli

import (
	"os"
)

// withoutSIGPIPE returns f: only Unix kills a process that writes to a broken pipe.
func withoutSIGPIPE(f *os.File) *os.File { return f }
