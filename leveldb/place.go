package leveldb

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/skiffdb/skiff/internal/storage/datadir"
)

// marker is a file at the path of a database that is in a cluster. goleveldb cannot open it, so a program
// that was started without its configuration fails, instead of using old data or creating an empty database.
type marker struct {
	Group     string `json:"group"`
	Address   string `json:"address"` // of this machine's member
	ClusterID string `json:"cluster_id"`
	Before    string `json:"before,omitempty"` // where this machine's goleveldb was moved to
}

// maxMarkerSize is more than any notice has, in bytes.
const maxMarkerSize = 64 << 10

func (n marker) text() []byte {
	line, _ := json.Marshal(n) // it has strings only
	text := "The database at this path is in a Skiff cluster, as group " + n.Group + ". To read it: skiff scan --node " + n.Address + "\n"
	if n.Before != "" {
		text += "Its files from before that are in " + n.Before + ". The program does not use them.\n"
	}
	return append([]byte(text), append(line, '\n')...)
}

// readMarker returns nil if there is no notice at path.
func readMarker(path string) (*marker, error) {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && !info.Mode().IsRegular() {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	if info.Size() > maxMarkerSize {
		return nil, notAMarker(path)
	}
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	text := strings.TrimSpace(string(data)) // somebody may have looked at it in an editor
	line := text[strings.LastIndexByte(text, '\n')+1:]
	var n marker
	if json.Unmarshal([]byte(line), &n) != nil || n.ClusterID == "" {
		return nil, notAMarker(path)
	}
	return &n, nil
}

func notAMarker(path string) error {
	return fmt.Errorf("%s is a file, and neither a database nor the notice of one in a cluster", path)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// databaseFile is the name of a file of goleveldb.
var databaseFile = regexp.MustCompile(`^(CURRENT(\.\w+)?|MANIFEST-\d+|LOCK|LOG(\.old)?|\d+\.(log|ldb|sst|tmp))$`)

// hasDatabase reports whether a goleveldb is in a directory. The whole directory will be moved, so it is an error if it has
// anything else.
func hasDatabase(dir string) (found bool, err error) {
	if !isDir(dir) {
		return false, nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !databaseFile.MatchString(e.Name()) || e.IsDir() {
			return false, fmt.Errorf("%s has %s, which is not goleveldb's: to move into a cluster, a database needs a directory of its own", dir, e.Name())
		}
		found = found || !strings.HasPrefix(e.Name(), "LO")
	}
	return found, err
}

// checkReplaceable returns an error if putMarker could not put a notice at path.
func checkReplaceable(path string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return fmt.Errorf("%s is a symbolic link, and a file will stand in place of the database: open the path that the link names", path)
	}
	parent := filepath.Dir(path)
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	if err == nil && isMount(path, parent) {
		return fmt.Errorf("%s is a mount point, and a file will stand in place of the database: open a directory below it", path)
	}
	probe, err := os.CreateTemp(parent, ".skiff-*")
	if err != nil {
		return fmt.Errorf("%w; a file will stand in place of the database: give this program the right to write into %s", err, parent)
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// putMarker puts a notice at path. A directory that is there is moved aside.
func putMarker(path string, n marker) error {
	if old, err := readMarker(path); err != nil || old != nil {
		return err
	}
	_ = os.Remove(path) // only an empty directory
	written, replace := freeName(path+".before-skiff"), os.Rename
	if isDir(path) {
		n.Before, replace = written, exchange
	}
	if err := datadir.WriteFileAtomic(written, n.text()); err != nil {
		return err
	}
	return errors.Join(replace(written, path), datadir.SyncDir(filepath.Dir(path)))
}

// freeName returns a name that is not in use, but for a notice that an interrupted attempt has left.
func freeName(name string) string {
	candidate := name
	for i := 2; ; i++ {
		if _, err := os.Lstat(candidate); err != nil {
			return candidate
		}
		if n, _ := readMarker(candidate); n != nil {
			return candidate
		}
		candidate = fmt.Sprint(name, "-", i)
	}
}

// exchangeByRenaming exchanges a notice and a directory in three steps. If the process dies in between, nothing is at the
// path of the database until it starts again with its configuration.
func exchangeByRenaming(markerPath, dir string) error {
	between := markerPath + ".dir"
	if err := os.Rename(dir, between); err != nil {
		return err
	}
	if err := os.Rename(markerPath, dir); err != nil {
		return errors.Join(err, os.Rename(between, dir))
	}
	return os.Rename(between, markerPath)
}
