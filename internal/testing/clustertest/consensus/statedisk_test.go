package consensus_test

import (
	leveldb "github.com/syndtr/goleveldb/leveldb/storage"

	"github.com/skiffdb/skiff/internal/storage"
	"github.com/skiffdb/skiff/internal/storage/disk"
)

// stateDisk is a disk that calls create to create each state store file.
type stateDisk struct {
	disk.Disk
	create func(files storage.Files, fd leveldb.FileDesc) (leveldb.Writer, error)
}

func (d stateDisk) Open(address, logStore string) (disk.Volume, error) {
	v, err := d.Disk.Open(address, logStore)
	return stateVolume{v, d}, err
}

type stateVolume struct {
	disk.Volume
	d stateDisk
}

func (v stateVolume) State() (storage.Root, error) {
	root, err := v.Volume.State()
	return stateRoot{root, v.d}, err
}

type stateRoot struct {
	storage.Root
	d stateDisk
}

func (r stateRoot) Open(name string) (storage.Files, error) {
	files, err := r.Root.Open(name)
	return stateFiles{files, r.d}, err
}

type stateFiles struct {
	storage.Files
	d stateDisk
}

func (f stateFiles) Create(fd leveldb.FileDesc) (leveldb.Writer, error) {
	return f.d.create(f.Files, fd)
}
