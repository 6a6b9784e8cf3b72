package storage

import (
	"bytes"
	"errors"
	"io"
	"slices"

	"github.com/syndtr/goleveldb/leveldb"
	"github.com/syndtr/goleveldb/leveldb/journal"
	"github.com/syndtr/goleveldb/leveldb/opt"
	"github.com/syndtr/goleveldb/leveldb/storage"
)

// oneJournal presents several journals to goleveldb as a single journal. Two journals exist if the
// process exited during a memtable flush. In read-only mode, goleveldb then fails with io.EOF on
// the second journal.
type oneJournal struct {
	storage.Storage
	// first is the oldest journal that goleveldb needs; older journals were flushed to tables. The
	// manifest names it, and goleveldb opens it first.
	first storage.FileDesc
	join  bool // concatenate the journals; if false, Open only records first
}

// openReadOnlyDB opens the storage that newStorage returns. If goleveldb fails on a second
// journal, openReadOnlyDB calls newStorage again, and retries with the journals concatenated.
func openReadOnlyDB(newStorage func() storage.Storage, o *opt.Options) (*leveldb.DB, error) {
	stor := &oneJournal{Storage: newStorage()}
	db, err := openDB(stor, o)
	if err == io.EOF && !stor.first.Zero() {
		return openDB(&oneJournal{Storage: newStorage(), first: stor.first, join: true}, o)
	}
	return db, err
}

// List implements storage.Storage. If the journals are to be joined, it lists only the last of
// them, so that goleveldb opens a single journal.
func (s *oneJournal) List(types storage.FileType) ([]storage.FileDesc, error) {
	fds, err := s.Storage.List(types)
	if !s.join || err != nil {
		return fds, err
	}
	journals, err := s.journals()
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(fds, func(fd storage.FileDesc) bool {
		return fd.Type == storage.TypeJournal && fd != journals[len(journals)-1]
	}), nil
}

// journals returns s.first and all later journals, in order.
func (s *oneJournal) journals() ([]storage.FileDesc, error) {
	fds, err := s.Storage.List(storage.TypeJournal)
	fds = slices.DeleteFunc(fds, func(fd storage.FileDesc) bool { return fd.Num < s.first.Num })
	slices.SortFunc(fds, func(a, b storage.FileDesc) int { return int(a.Num - b.Num) })
	return fds, err
}

// Open implements storage.Storage. If the journals are to be joined, opening any journal returns
// their concatenation. Otherwise Open remembers the first journal that goleveldb asks for.
func (s *oneJournal) Open(fd storage.FileDesc) (storage.Reader, error) {
	switch {
	case fd.Type != storage.TypeJournal:
	case s.join:
		return s.joined()
	case s.first.Zero():
		s.first = fd
	}
	return s.Storage.Open(fd)
}

// joined concatenates the records of s.first and all later journals into one in-memory journal.
func (s *oneJournal) joined() (storage.Reader, error) {
	fds, err := s.journals()
	if err != nil {
		return nil, err
	}
	var all bytes.Buffer
	w := journal.NewWriter(&all)
	for _, fd := range fds {
		if err := s.copyRecords(w, fd); err != nil {
			return nil, err
		}
	}
	if err := w.Close(); err != nil {
		return nil, err
	}
	return memoryReader{bytes.NewReader(all.Bytes())}, nil
}

// copyRecords appends all records of the journal fd to w.
func (s *oneJournal) copyRecords(w *journal.Writer, fd storage.FileDesc) error {
	from, err := s.Storage.Open(fd)
	if err != nil {
		return err
	}
	defer func() { _ = from.Close() }() // nothing was written
	r := journal.NewReader(from, nil /* dropper */, true /* strict */, true /* checksum */)
	for {
		record, err := nextRecord(r)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := appendRecord(w, record); err != nil {
			return err
		}
	}
}
