//go:build unix

package outfile

import (
	"io/fs"
	"os"
	"syscall"
)

// setOwner gives f the owner and group of another file. Only root may set arbitrary owners.
func setOwner(f *os.File, other fs.FileInfo) error {
	stat, ok := other.Sys().(*syscall.Stat_t)
	if !ok {
		return nil
	}
	return f.Chown(int(stat.Uid), int(stat.Gid))
}
