//go:build !linux

package cli

import "io"

// TranslatesNewlines returns false: a terminal's settings are read only on Linux.
func TranslatesNewlines(io.Writer) bool { return false }
