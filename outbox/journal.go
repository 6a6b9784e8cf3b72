package outbox

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

var errJournalGone = errors.New("its directory or its journal, *.log, was deleted or replaced; " +
	"pending events may exist only in this process, so let it deliver them before you restart it")

// journalFile identifies the journal of an open database. goleveldb keeps writing to a deleted file
// without an error. Only the spool's writer uses it.
type journalFile struct {
	dir     string
	dirInfo fs.FileInfo
	number  uint64
	path    string
	info    fs.FileInfo
}

// openJournalFile finds the journal of the database that was just opened in dir.
func openJournalFile(dir string) (*journalFile, error) {
	dirInfo, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	j := &journalFile{dir: dir, dirInfo: dirInfo}
	return j, j.advance()
}

// check returns an error unless the journal is still in the directory. That normally takes one system
// call. A nil journalFile passes.
func (j *journalFile) check() error {
	if j == nil {
		return nil
	}
	switch same, err := isSameFile(j.path, j.info); {
	case same, errors.Is(err, fs.ErrPermission): // the process may have dropped root since Open
		return nil
	case err != nil:
		return err
	}

	// goleveldb deletes a full journal, after it has begun one with a higher number.
	if same, err := isSameFile(j.dir, j.dirInfo); err != nil {
		return err
	} else if !same {
		return errJournalGone
	}
	if err := j.advance(); !errors.Is(err, errJournalGone) {
		return err
	}
	return j.advance() // a listing can miss both files while one journal replaces another
}

// advance moves j to the newest journal. It returns errJournalGone if none is newer than j.
func (j *journalFile) advance() error {
	entries, err := os.ReadDir(j.dir)
	if err != nil {
		return err
	}

	result := errJournalGone
	for _, entry := range entries {
		digits, isJournal := strings.CutSuffix(entry.Name(), ".log") // like 000012.log
		number, err := strconv.ParseUint(digits, 10, 64)
		if !isJournal || err != nil || number <= j.number {
			continue
		}

		path := filepath.Join(j.dir, entry.Name())
		switch info, err := os.Stat(path); {
		case err == nil:
			j.number, j.path, j.info = number, path, info
			result = nil
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
	}
	return result
}

// isSameFile reports whether path still names the file that info describes.
func isSameFile(path string, info fs.FileInfo) (bool, error) {
	now, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil && os.SameFile(now, info), err
}
