package loopdisk

import (
	"context"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"
)

// file serves a disk over FUSE, as the backing file of a loop device. The loop driver turns each
// cache flush of the file system into an fsync of this file.
type file struct {
	fs.Inode
	rack  *Rack
	opens sync.WaitGroup // counts the open handles, such as that of a loop device

	// Guarded by rack.mu.
	disk     *disk
	survivor image // the medium at the moment of the cut; nil before
}

func (f *file) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	out.Mode, out.Size = 0o600, diskSize
	return fs.OK
}

func (f *file) Open(context.Context, uint32) (fs.FileHandle, uint32, syscall.Errno) {
	f.opens.Add(1)
	// go-fuse does not call Release for a nil handle. The page cache would outlive a cut.
	return new(struct{}), fuse.FOPEN_DIRECT_IO, fs.OK
}

func (f *file) Release(context.Context, fs.FileHandle) syscall.Errno {
	f.opens.Done()
	return fs.OK
}

func (f *file) Read(_ context.Context, _ fs.FileHandle, p []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	f.rack.mu.Lock()
	defer f.rack.mu.Unlock()
	p = p[:max(0, min(int64(len(p)), diskSize-offset))]
	f.disk.read(p, offset)
	return fuse.ReadResultData(p), fs.OK
}

func (f *file) Write(_ context.Context, _ fs.FileHandle, p []byte, offset int64) (uint32, syscall.Errno) {
	f.rack.mu.Lock()
	defer f.rack.mu.Unlock()
	f.disk.write(p, offset)
	return uint32(len(p)), fs.OK
}

func (f *file) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	f.rack.flush(f)
	return fs.OK
}
