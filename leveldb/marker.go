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

// marker is the file that replaces the directory of a replicated database. goleveldb cannot open
// it. So a program that is started without its cluster configuration fails, instead of using stale
// data or creating an empty database.
type marker struct {
	Group     string `json:"group"`
	Address   string `json:"address"` // address of this machine's member
	ClusterID string `json:"cluster_id"`
	Before    string `json:"before,omitempty"` // where the local goleveldb was moved to
}

// maxMarkerSize is an upper bound for the size of a marker file, in bytes.
const maxMarkerSize = 64 << 10

// text returns the content of the marker file: an explanation for people, and the marker as JSON in
// the last line.
func (mark marker) text() []byte {
	line, _ := json.Marshal(mark) // cannot fail: only strings
	text := "The database at this path is in a Skiff cluster, as group " + mark.Group + ". To read it: skiff scan --node " + mark.Address + "\n"
	if mark.Before != "" {
		text += "Its files from before that are in " + mark.Before + ". The program does not use them.\n"
	}
	return append([]byte(text), append(line, '\n')...)
}

// readMarker reads the marker file at path. It returns nil if path is missing or not a regular
// file.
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
	text := strings.TrimSpace(string(data)) // an editor may have added whitespace
	line := text[strings.LastIndexByte(text, '\n')+1:]
	var mark marker
	if json.Unmarshal([]byte(line), &mark) != nil || mark.ClusterID == "" {
		return nil, notAMarker(path)
	}
	return &mark, nil
}

func notAMarker(path string) error {
	return fmt.Errorf("%s is a file, and neither a database nor the marker file of a replicated database", path)
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// databaseFile matches the names of goleveldb's files.
var databaseFile = regexp.MustCompile(`^(CURRENT(\.\w+)?|MANIFEST-\d+|LOCK|LOG(\.old)?|\d+\.(log|ldb|sst|tmp))$`)

// hasDatabase reports whether a directory contains a goleveldb. Any other file in it is an error,
// because the migration moves the whole directory.
func hasDatabase(dir string) (found bool, err error) {
	if !isDir(dir) {
		return false, nil
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if !databaseFile.MatchString(e.Name()) || e.IsDir() {
			return false, fmt.Errorf("%s has %s, which is not goleveldb's: to move into a cluster, a database needs a directory of its own", dir, e.Name())
		}
		found = found || !strings.HasPrefix(e.Name(), "LO") // LOCK and LOG files alone are not a database
	}
	return found, err
}

// checkReplaceable returns an error if putMarker could not create a marker file at path.
func checkReplaceable(path string) error {
	info, err := os.Lstat(path)
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		return fmt.Errorf("%s is a symbolic link, so it cannot be replaced by a marker file: open the link's target", path)
	}
	parent := filepath.Dir(path)
	if err := os.MkdirAll(parent, 0o755); err != nil {
		return err
	}
	if err == nil && isMount(path, parent) {
		return fmt.Errorf("%s is a mount point, so it cannot be replaced by a marker file: open a directory below it", path)
	}
	probe, err := os.CreateTemp(parent, ".skiff-*")
	if err != nil {
		return fmt.Errorf("%w; the database must be replaced by a marker file: give this program write permission for %s", err, parent)
	}
	return errors.Join(probe.Close(), os.Remove(probe.Name()))
}

// putMarker creates a marker file at path, unless one exists. It moves an existing directory aside.
// To do so, it writes the marker under the directory's new name, and then swaps the two.
func putMarker(path string, mark marker) error {
	if old, err := readMarker(path); err != nil || old != nil {
		return err
	}
	_ = os.Remove(path) // succeeds only for an empty directory
	markerPath := freeName(path + ".before-skiff")
	replace := os.Rename
	if isDir(path) {
		mark.Before = markerPath
		replace = exchange
	}
	if err := datadir.WriteFileAtomic(markerPath, mark.text()); err != nil {
		return err
	}
	return errors.Join(replace(markerPath, path), datadir.SyncDir(filepath.Dir(path)))
}

// freeName returns name, with a numeric suffix if it is in use. A marker file left by an
// interrupted attempt does not count as a use.
func freeName(name string) string {
	candidate := name
	for i := 2; ; i++ {
		if _, err := os.Lstat(candidate); err != nil {
			return candidate
		}
		if mark, _ := readMarker(candidate); mark != nil {
			return candidate
		}
		candidate = fmt.Sprint(name, "-", i)
	}
}

// exchangeByRenaming swaps a marker file and a directory with three renames. If the process dies in
// between, the database's path can be missing until the program restarts with its cluster
// configuration.
func exchangeByRenaming(markerPath, dir string) error {
	tempPath := markerPath + ".dir"
	if err := os.Rename(dir, tempPath); err != nil {
		return err
	}
	if err := os.Rename(markerPath, dir); err != nil {
		return errors.Join(err, os.Rename(tempPath, dir))
	}
	return os.Rename(tempPath, markerPath)
}
