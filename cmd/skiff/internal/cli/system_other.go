//go:build !unix

package cli

import (
	"io/fs"
	"os"
)

// withoutSIGPIPE returns f: only Unix kills a process that writes to a broken pipe.
func withoutSIGPIPE(f *os.File) *os.File { return f }

// setOwner does nothing: file owners are copied only on Unix.
func setOwner(*os.File, fs.FileInfo) error { return nil }
