package walfile

import (
	"errors"
	"io"

	"github.com/hashicorp/raft-wal/segment"
	"github.com/hashicorp/raft-wal/types"
)

// NewFiler returns a raft-wal SegmentFiler for a directory. With readOnly it modifies nothing on
// disk: creating and deleting segments has no effect, and writes fail.
func NewFiler(dir string, readOnly bool) types.SegmentFiler {
	var vfs types.VFS = osFiles{}
	if readOnly {
		vfs = readOnlyFS{vfs}
	}
	return newFiler(dir, vfs)
}

// filer is raft-wal's segment filer, with two differences. It verifies a segment that it scans, and
// it can open a sealed segment that has no index.
type filer struct {
	*segment.Filer
	dir string
	vfs types.VFS
}

func newFiler(dir string, vfs types.VFS) filer { return filer{segment.NewFiler(dir, vfs), dir, vfs} }

// Open implements types.SegmentFiler. A sealed segment lacks its index if the log's tail was
// truncated within it, or after a crash, see [Log.completeTail]. raft-wal's filer can open such a
// segment only as a tail, not as a sealed segment. docs/internals/upstream.md explains why such
// segments are not avoided.
func (f filer) Open(info types.SegmentInfo) (types.SegmentReader, error) {
	if info.IndexStart == 0 {
		return f.RecoverTail(info)
	}
	return f.Filer.Open(info)
}

// readOnlyFS is a file system on which creating and deleting files has no effect, and writes fail.
type readOnlyFS struct{ types.VFS }

func (readOnlyFS) Create(string, string, uint64) (types.WritableFile, error) {
	return readOnlyFile{emptyFile{}}, nil
}

func (readOnlyFS) Delete(string, string) error { return nil }

func (fs readOnlyFS) OpenWriter(dir, name string) (types.WritableFile, error) {
	f, err := fs.OpenReader(dir, name)
	if err != nil {
		return nil, err
	}
	return readOnlyFile{f}, nil
}

type readOnlyFile struct{ types.ReadableFile }

func (readOnlyFile) WriteAt([]byte, int64) (int, error) { return 0, errors.ErrUnsupported }
func (readOnlyFile) Sync() error                        { return errors.ErrUnsupported }

// emptyFile is a readable file without content.
type emptyFile struct{}

func (emptyFile) ReadAt([]byte, int64) (int, error) { return 0, io.EOF }
func (emptyFile) Close() error                      { return nil }
