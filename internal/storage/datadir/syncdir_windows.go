package datadir

import (
	"io/fs"
	"os"

	"golang.org/x/sys/windows"
)

// openForSync opens a directory for FlushFileBuffers, which is what Sync calls. CreateFile opens a
// directory only with FILE_FLAG_BACKUP_SEMANTICS, and FlushFileBuffers needs GENERIC_WRITE. See
// Microsoft's reference for both, and [MS-FSA], "Server Requests Flushing Cached Data".
//
// No test has run this on Windows.
func openForSync(path string) (*os.File, error) {
	name, err := windows.UTF16PtrFromString(path)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}

	const share = windows.FILE_SHARE_READ | windows.FILE_SHARE_WRITE | windows.FILE_SHARE_DELETE
	handle, err := windows.CreateFile(name, windows.GENERIC_WRITE, share, nil,
		windows.OPEN_EXISTING, windows.FILE_FLAG_BACKUP_SEMANTICS, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(handle), path), nil
}
