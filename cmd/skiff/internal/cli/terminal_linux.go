package cli

import (
	"io"

	"golang.org/x/sys/unix"
)

// TranslatesNewlines reports whether w is a terminal that turns LF into CRLF, as all but raw ones do.
func TranslatesNewlines(w io.Writer) bool {
	if !IsTerminal(w) {
		return false
	}

	const translation = unix.OPOST | unix.ONLCR
	settings, err := unix.IoctlGetTermios(int(fileOf(w).Fd()), unix.TCGETS)
	return err == nil && settings.Oflag&translation == translation
}
